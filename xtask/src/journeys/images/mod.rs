//! Builds the toolchain images of the journeys, and stores them in the format of a registry.
//!
//! The images consist of Debian's packages and of this machine's Rust and Node.js, so no public
//! registry is needed. Their recipes are in the `Dockerfile` of this folder.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};

use crate::command::{Result, command, read_output};
use crate::files::{create_dir, write_file};
use crate::registry::{Registry, RegistryOptions};
use crate::release_package::remove_dir;
use crate::{debian_packages, docker_daemon};

const DEBIAN_RELEASE: &str = "bookworm";
const DOCKERFILE: &str = include_str!("Dockerfile");
/// Each image has a variant with this suffix in its tag, which sets `IMAGE_FLAVOR=changed`.
pub const CHANGED_SUFFIX: &str = "-changed";

/// The files of the build context, as `(name, content)` pairs.
const CONTEXT_FILES: [(&str, &str); 3] = [
    ("install-packages.sh", include_str!("install-packages.sh")),
    ("node-entrypoint.sh", include_str!("../../images/files/node-entrypoint.sh")),
    ("postgres-entrypoint.sh", include_str!("postgres-entrypoint.sh")),
];

/// A stage of the Dockerfile that replaces public images.
#[derive(Hash)]
struct Image {
    stage: &'static str,
    /// The repository and the tag in the registry.
    name: &'static str,
    /// The public images that it replaces, as patterns of `--image-map`.
    patterns: &'static [&'static str],
}

/// All images, in the order of the Dockerfile's stages. The first matching pattern applies.
const IMAGES: [Image; 11] = [
    Image { stage: "debian", name: "library/debian:bookworm", patterns: &["*/debian:*"] },
    Image { stage: "busybox", name: "library/busybox:1.37", patterns: &["*/busybox:*"] },
    Image {
        stage: "python-slim",
        name: "library/python:3.13-slim",
        patterns: &["*/python:*slim*"],
    },
    Image { stage: "buildah", name: "buildah/stable:v1", patterns: &["*/buildah/stable:*"] },
    Image { stage: "postgres", name: "library/postgres:17", patterns: &["*/postgres:*"] },
    Image {
        stage: "buildpack-deps",
        name: "library/buildpack-deps:bookworm",
        patterns: &["*/buildpack-deps:*"],
    },
    Image { stage: "python", name: "library/python:3.13", patterns: &["*/python:*"] },
    Image { stage: "node", name: "library/node:26", patterns: &["*/node:*"] },
    Image { stage: "rust", name: "library/rust:1", patterns: &["*/rust:*"] },
    Image { stage: "golang", name: "library/golang:1", patterns: &["*/golang:*"] },
    Image { stage: "gcc", name: "library/gcc:15", patterns: &["*/gcc:*"] },
];

pub fn list_stages() -> Vec<&'static str> {
    IMAGES.iter().map(|image| image.stage).collect()
}

/// Returns the image name, including its tag, for a stage of the Dockerfile.
pub fn find_name(stage: &str) -> Result<&'static str> {
    let image = IMAGES.iter().find(|image| image.stage == stage);
    image.map(|image| image.name).ok_or_else(|| format!("there is no image {stage}"))
}

/// Returns the rules for `--image-map` that replace every public image with one from `registry`.
pub fn format_image_map(registry: &str) -> String {
    let mut rules = String::new();
    for Image { name, patterns, .. } in &IMAGES {
        for pattern in *patterns {
            rules += &format!("{pattern}{CHANGED_SUFFIX} {registry}/{name}{CHANGED_SUFFIX}\n");
            rules += &format!("{pattern} {registry}/{name}\n");
        }
    }
    // The last rule makes the pull of any other image fail, so that none comes from the internet.
    rules + &format!("* {registry}/not-built:latest\n")
}

/// Builds the images of these stages unless `cache` has their current version. Returns the storage
/// directory of a registry that contains them.
pub fn prepare(cache: &Path, stages: &[&str], ask: bool) -> Result<PathBuf> {
    create_dir(cache)?;
    let lock = File::create(cache.join("images.lock")).and_then(|file| file.lock().map(|()| file));
    let _lock = lock.map_err(|error| format!("cannot lock {}: {error}", cache.display()))?;
    let storage = cache.join("registry");
    let version_file = |image: &Image| storage.join("versions").join(image.stage);
    let is_current = |image: &Image| {
        fs::read_to_string(version_file(image)).is_ok_and(|cached| cached == hash_sources(image))
    };
    let outdated: Vec<&Image> =
        IMAGES.iter().filter(|image| stages.contains(&image.stage) && !is_current(image)).collect();
    if outdated.is_empty() {
        return Ok(storage);
    }
    let _daemon = docker_daemon::ensure_running(ask)?;
    let context = create_context(cache, ask)?;
    let options = RegistryOptions { storage: Some(&storage), ..RegistryOptions::default() };
    let registry = Registry::start(cache.join("upload"), &options)?;
    for image in outdated {
        eprintln!("building the image {}", image.name);
        build_and_push(image, &context, &registry)?;
        remove_toolchain_archives(&context);
        write_file(&version_file(image), &hash_sources(image))?;
    }
    Ok(storage)
}

fn hash_sources(image: &Image) -> String {
    let mut hasher = DefaultHasher::new();
    (CONTEXT_FILES, image, extract_stage(image.stage)).hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}

/// Returns a Dockerfile with only one stage and the stages that it uses. With `--target`, Docker's
/// classic builder would also build all earlier stages.
fn extract_stage(stage: &str) -> String {
    let mut extracted = String::new();
    for paragraph in DOCKERFILE.rsplit("\n\n") {
        let names = paragraph.lines().find_map(|line| line.split_once(" AS "));
        let Some((_, name)) = names else { continue };
        let usages = [format!("FROM {name} "), format!("--from={name} ")];
        if name == stage || usages.iter().any(|usage| extracted.contains(usage)) {
            extracted = format!("{}\n{extracted}", paragraph.trim_end());
        }
    }
    extracted
}

/// Creates the build context. Keeps an existing `debian.tar`, so that Docker can reuse its layers.
fn create_context(cache: &Path, ask: bool) -> Result<PathBuf> {
    let context = cache.join("context");
    for (name, content) in CONTEXT_FILES {
        write_file(&context.join(name), content)?;
    }
    let mut chmod = command("chmod", ["755"]);
    chmod.args(CONTEXT_FILES.map(|(name, _)| name)).current_dir(&context);
    read_output(chmod)?;
    remove_toolchain_archives(&context);
    let archive = context.join("debian.tar");
    if archive.exists() {
        return Ok(context);
    }
    debian_packages::install_missing(ask, &[("debootstrap", "debootstrap")])?;
    eprintln!("installing Debian {DEBIAN_RELEASE} for the images");
    let root = cache.join("debian");
    remove_dir(&root)?;
    let options = ["--variant=minbase", "--include=ca-certificates", DEBIAN_RELEASE];
    let mut debootstrap = command("debootstrap", options);
    debootstrap.arg(&root);
    read_output(debootstrap)?;
    let excluded =
        ["dev", "usr/share/doc", "usr/share/locale", "var/cache/apt", "var/lib/apt/lists"];
    let excluded = excluded.map(|directory| format!("--exclude=./{directory}/*"));
    let arguments: Vec<&str> = excluded.iter().map(String::as_str).chain(["."]).collect();
    create_archive(&archive, &root, &arguments)?;
    remove_dir(&root)?;
    Ok(context)
}

fn build_and_push(image: &Image, context: &Path, registry: &Registry) -> Result {
    // Docker reads the whole context for each image, so each large archive is only added for the
    // image that needs it.
    match image.stage {
        "node" => archive_node(&context.join("node.tar"))?,
        "rust" => {
            let sysroot = read_output(command("rustc", ["--print", "sysroot"]))?;
            create_archive(&context.join("rust.tar"), Path::new(sysroot.trim()), &["bin", "lib"])?;
        }
        _ => {}
    }
    // This tag keeps the layers in Docker, so that later pulls do not unpack them again.
    let tag = format!("tenon-journeys/{}", image.stage);
    let remote_tag = format!("{}/{}", registry.address, image.name);
    publish(context, &extract_stage(image.stage), &tag, &remote_tag)?;
    publish(
        &context.with_extension("empty"),
        &format!("FROM {tag}\nENV IMAGE_FLAVOR=changed\n"),
        &format!("{tag}{CHANGED_SUFFIX}"),
        &format!("{remote_tag}{CHANGED_SUFFIX}"),
    )
}

/// Builds a Dockerfile as `tag`, and pushes the image as `remote_tag`.
fn publish(context: &Path, dockerfile: &str, tag: &str, remote_tag: &str) -> Result {
    write_file(&context.join("Dockerfile"), dockerfile)?;
    let mut build = command("docker", ["build", "--quiet", "--force-rm", "--network", "host"]);
    build.args(["--tag", tag, "--tag", remote_tag]).arg(context);
    read_output(build)?;
    let pushed = read_output(command("docker", ["push", "--quiet", remote_tag]));
    read_output(command("docker", ["image", "rm", remote_tag]))?;
    pushed.map(drop)
}

/// Archives this machine's Node.js if it has the layout of the official downloads. Otherwise, the
/// archive has no files, and the image gets Debian's packages.
fn archive_node(archive: &Path) -> Result {
    const FILES: [&str; 4] = ["bin/node", "bin/npm", "bin/npx", "lib/node_modules/npm"];
    let program = read_output(command("node", ["--print", "process.execPath"])).ok();
    let prefix = program.as_ref().and_then(|program| Path::new(program.trim()).ancestors().nth(2));
    match prefix.filter(|prefix| FILES.iter().all(|file| prefix.join(file).exists())) {
        Some(prefix) => create_archive(archive, prefix, &FILES),
        // The archive gets one empty directory, because `tar` refuses to create an archive without
        // entries, and Docker would not recognise one.
        None => create_archive(archive, Path::new("/usr"), &["--no-recursion", "bin"]),
    }
}

/// Runs `tar --create` with `arguments` in a directory. The archive only appears when it is
/// complete.
fn create_archive(archive: &Path, directory: &Path, arguments: &[&str]) -> Result {
    let partial = archive.with_extension("partial");
    let mut tar = command("tar", ["--create", "--file"]);
    tar.arg(&partial).arg("--directory").arg(directory).args(arguments);
    read_output(tar)?;
    fs::rename(&partial, archive)
        .map_err(|error| format!("cannot create {}: {error}", archive.display()))
}

fn remove_toolchain_archives(context: &Path) {
    for name in ["node.tar", "rust.tar"] {
        // Errors are ignored, because the archive only exists if a build of its image has started.
        let _ = fs::remove_file(context.join(name));
    }
}
