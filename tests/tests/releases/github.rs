//! A model of GitHub's release API and of its download addresses, for one repository.

use axum::body::Bytes;
use serde_json::{Value, json};

use super::sha256;
use crate::resolvers::server::{ReceivedRequest, Reply, reply};

pub const TOKEN: &str = "token-for-the-release-test";
/// The path of the page with the releases, below which users download files.
pub const RELEASES_PATH: &str = "/tenon-ci/tenon/releases";
const API_PATH: &str = "/repos/tenon-ci/tenon/releases";

/// A file of a release.
pub struct Asset {
    /// The index of the release in [`GitHub::releases`].
    release: usize,
    name: String,
    /// The content of the file, or `None` if its upload failed.
    content: Option<Bytes>,
    digest: Option<String>,
}

/// The releases of the repository. The ID of a release or an asset is its index.
#[derive(Default)]
pub struct GitHub {
    /// The fields of each release, as the client has set them.
    pub releases: Vec<Value>,
    /// All assets. A deleted asset is `None`.
    assets: Vec<Option<Asset>>,
    /// The ID of the release that is marked as the latest one.
    pub latest: Option<usize>,
    /// If true, the next upload fails with the status 502 and leaves an incomplete asset.
    pub fails_next_upload: bool,
}

impl GitHub {
    /// Adds a release with these files. A published release becomes the latest one.
    pub fn add_release(&mut self, tag: &str, is_draft: bool, files: Vec<(String, Vec<u8>)>) {
        let release = self.releases.len();
        self.releases.push(json!({"tag_name": tag, "draft": is_draft}));
        self.latest = if is_draft { self.latest } else { Some(release) };
        for (name, content) in files {
            self.add_asset(release, name, Some(content.into()));
        }
    }

    /// Returns the names of the assets of a release, in alphabetical order.
    pub fn list_names(&self, release: usize) -> Vec<String> {
        let mut names: Vec<_> = self.assets_of(release).map(|(_, it)| it.name.clone()).collect();
        names.sort();
        names
    }

    /// Returns the content of an asset, or `None` if the release has no such asset.
    pub fn read(&self, release: usize, name: &str) -> Option<Bytes> {
        self.assets_of(release).find(|(_, asset)| asset.name == name)?.1.content.clone()
    }

    pub fn respond(&mut self, request: &ReceivedRequest) -> Reply {
        let response = if let Some(path) = request.path.strip_prefix(API_PATH) {
            if request.header("authorization") != format!("Bearer {TOKEN}") {
                return reply(401, r#"{"message":"Bad credentials"}"#);
            }
            self.respond_to_api(request, path)
        } else if let Some(id) = request.path.strip_prefix("/storage/") {
            assert_eq!(request.header("authorization"), "", "the storage received the token");
            let asset = self.assets[id.parse::<usize>().unwrap()].as_ref();
            asset.and_then(|asset| asset.content.clone()).map(|content| reply(200, content))
        } else {
            request.path.strip_prefix(RELEASES_PATH).and_then(|path| self.redirect_download(path))
        };
        response.unwrap_or_else(|| reply(404, r#"{"message":"Not Found"}"#))
    }

    fn respond_to_api(&mut self, request: &ReceivedRequest, path: &str) -> Option<Reply> {
        let base = format!("http://{}{API_PATH}", request.header("host"));
        let segments: Vec<&str> = path.split('/').skip(1).collect();
        let (status, body) = match (request.method.as_str(), &segments[..]) {
            ("GET", []) => {
                (200, (0..self.releases.len()).rev().map(|id| self.describe(id, &base)).collect())
            }
            ("POST", []) => {
                self.releases.push(serde_json::from_slice(&request.body).ok()?);
                (201, self.describe(self.releases.len() - 1, &base))
            }
            ("PATCH", [id]) => {
                let id: usize = id.parse().ok()?;
                let fields: Value = serde_json::from_slice(&request.body).ok()?;
                self.releases.get_mut(id)?["draft"] = fields["draft"].clone();
                self.latest = if fields["make_latest"] == "false" { self.latest } else { Some(id) };
                (200, self.describe(id, &base))
            }
            ("GET", ["assets", id]) => return Some(redirect_to_storage(id.parse().ok()?)),
            ("DELETE", ["assets", id]) => {
                self.assets.get_mut(id.parse::<usize>().ok()?)?.take()?;
                return Some(reply(204, ""));
            }
            ("GET", [id, "assets"]) => {
                let assets = self.assets_of(id.parse().ok()?);
                (200, assets.map(|(id, asset)| asset.describe(id, &base)).collect())
            }
            ("POST", [id, "uploads"]) => {
                let (id, name) = (id.parse().ok()?, request.query.strip_prefix("name=")?);
                if self.assets_of(id).any(|(_, asset)| asset.name == name) {
                    return Some(reply(422, r#"{"errors":[{"code":"already_exists"}]}"#));
                }
                let fails = std::mem::take(&mut self.fails_next_upload);
                self.add_asset(id, name.to_owned(), (!fails).then(|| request.body.clone()));
                (if fails { 502 } else { 201 }, json!({}))
            }
            _ => return None,
        };
        Some(reply(status, body.to_string()))
    }

    /// Responds to the download of an asset by a user. Users cannot see drafts.
    fn redirect_download(&self, path: &str) -> Option<Reply> {
        let (release, name) = match path.split('/').collect::<Vec<_>>()[..] {
            ["", "latest", "download", name] => (self.latest?, name),
            ["", "download", tag, name] => {
                let is_match = |it: &Value| it["tag_name"] == tag && it["draft"] == false;
                (self.releases.iter().position(is_match)?, name)
            }
            _ => return None,
        };
        let (id, _) = self.assets_of(release).find(|(_, asset)| asset.name == name)?;
        Some(redirect_to_storage(id))
    }

    fn add_asset(&mut self, release: usize, name: String, content: Option<Bytes>) {
        let digest = content.as_ref().map(|content| format!("sha256:{}", sha256(content)));
        self.assets.push(Some(Asset { release, name, content, digest }));
    }

    fn assets_of(&self, release: usize) -> impl Iterator<Item = (usize, &Asset)> {
        let assets = self.assets.iter().enumerate().filter_map(|(id, it)| Some((id, it.as_ref()?)));
        assets.filter(move |(_, asset)| asset.release == release)
    }

    fn describe(&self, id: usize, base: &str) -> Value {
        let mut release = self.releases[id].clone();
        release["id"] = id.into();
        release["url"] = format!("{base}/{id}").into();
        release["html_url"] = format!("{base}/{id}").into();
        release["assets_url"] = format!("{base}/{id}/assets").into();
        release["upload_url"] = format!("{base}/{id}/uploads{{?name,label}}").into();
        release
    }
}

impl Asset {
    fn describe(&self, id: usize, base: &str) -> Value {
        json!({
            "url": format!("{base}/assets/{id}"),
            "name": self.name,
            "state": if self.content.is_some() { "uploaded" } else { "starter" },
            "size": self.content.as_ref().map_or(0, Bytes::len),
            "digest": self.digest,
        })
    }
}

fn redirect_to_storage(asset: usize) -> Reply {
    reply(302, "").header("location", &format!("/storage/{asset}"))
}
