//! Creates the client for an object store, which trusts the CA certificates of the machine.

use std::sync::Arc;

use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::http::HttpBuilder;
use object_store::path::Path;
use object_store::signer::Signer;
use object_store::{
    Certificate, ClientOptions, ObjectStore, ObjectStoreScheme, Result, RetryConfig,
};
use tenon_webclient::MachineCertificates;
use url::{Position, Url};

/// The prefixes of the names of options that add headers for encryption or checksums to each upload.
/// An upload to a presigned URL would lack them.
const HEADER_OPTIONS: [&str; 3] = ["server_side_encryption", "sse_", "checksum_algorithm"];

/// The client for an object store.
pub(super) struct Connection {
    pub objects: Arc<dyn ObjectStore>,
    pub signer: Option<Arc<dyn Signer>>,
    /// The path within the store.
    pub root: Path,
}

/// Creates the client for the store at a URL. Unknown options are ignored.
///
/// `object_store::parse_url_opts` has no option for certificates, and would trust only
/// `SSL_CERT_FILE` if this variable is set.
pub(super) fn open(
    url: &Url,
    options: Vec<(String, String)>,
    retry: RetryConfig,
) -> Result<Connection> {
    let (scheme, root) = ObjectStoreScheme::parse(url)?;
    let mut names = options.iter().map(|(key, _)| key.trim_start_matches("aws_"));
    let adds_headers = names.any(|name| HEADER_OPTIONS.iter().any(|part| name.starts_with(part)));
    // The builders have the same methods, but no common trait.
    macro_rules! build {
        ($builder:ty, $url:expr, $client:expr) => {{
            let mut builder = <$builder>::new().with_url($url).with_client_options($client);
            builder = builder.with_retry(retry);
            for (key, value) in options {
                if let Ok(key) = key.parse() {
                    builder = builder.with_config(key, value);
                }
            }
            Arc::new(builder.build()?)
        }};
    }
    let (objects, signer) = match scheme {
        ObjectStoreScheme::AmazonS3 => {
            with_signer(build!(AmazonS3Builder, url.as_str(), client()?))
        }
        // Google's metadata server, which issues the access tokens, only supports HTTP.
        ObjectStoreScheme::GoogleCloudStorage => with_signer(build!(
            GoogleCloudStorageBuilder,
            url.as_str(),
            client()?.with_allow_http(true)
        )),
        ObjectStoreScheme::MicrosoftAzure => {
            with_signer(build!(MicrosoftAzureBuilder, url.as_str(), client()?))
        }
        ObjectStoreScheme::Http => {
            let objects: Arc<dyn ObjectStore> =
                build!(HttpBuilder, &url[..Position::BeforePath], client()?);
            (objects, None)
        }
        _ => (object_store::parse_url_opts(url, options)?.0.into(), None),
    };
    Ok(Connection { objects, signer: signer.filter(|_| !adds_headers), root })
}

fn with_signer<Store: ObjectStore + Signer>(
    store: Arc<Store>,
) -> (Arc<dyn ObjectStore>, Option<Arc<dyn Signer>>) {
    (store.clone(), Some(store))
}

fn client() -> Result<ClientOptions> {
    tenon_webclient::install_tls_provider();
    let trusted = Certificate::from_pem_bundle(MachineCertificates::current().to_pem().as_bytes())?;
    let options = ClientOptions::new().with_no_system_certificates(true);
    Ok(trusted.into_iter().fold(options, ClientOptions::with_root_certificate))
}
