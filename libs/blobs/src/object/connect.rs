//! Creates the client for an object store, which trusts the CA certificates of the machine.

use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::http::HttpBuilder;
use object_store::path::Path;
use object_store::{Certificate, ClientOptions, ObjectStore, ObjectStoreScheme, Result};
use tenon_webclient::MachineCertificates;
use url::{Position, Url};

/// Returns the store at a URL, and the path within the store. Unknown options are ignored.
///
/// `object_store::parse_url_opts` has no option for certificates, and would trust only
/// `SSL_CERT_FILE` if this variable is set.
pub(super) fn open(
    url: &Url,
    options: Vec<(String, String)>,
) -> Result<(Box<dyn ObjectStore>, Path)> {
    // The builders have the same methods, but no common trait.
    macro_rules! build {
        ($builder:ty, $url:expr, $client:expr) => {{
            let mut builder = <$builder>::new().with_url($url).with_client_options($client);
            for (key, value) in options {
                if let Ok(key) = key.parse() {
                    builder = builder.with_config(key, value);
                }
            }
            Box::new(builder.build()?)
        }};
    }
    let (scheme, path) = ObjectStoreScheme::parse(url)?;
    let store: Box<dyn ObjectStore> = match scheme {
        ObjectStoreScheme::AmazonS3 => build!(AmazonS3Builder, url.as_str(), client()?),
        // Google's metadata server, which issues the access tokens, only supports HTTP.
        ObjectStoreScheme::GoogleCloudStorage => {
            build!(GoogleCloudStorageBuilder, url.as_str(), client()?.with_allow_http(true))
        }
        ObjectStoreScheme::MicrosoftAzure => build!(MicrosoftAzureBuilder, url.as_str(), client()?),
        ObjectStoreScheme::Http => build!(HttpBuilder, &url[..Position::BeforePath], client()?),
        _ => return object_store::parse_url_opts(url, options),
    };
    Ok((store, path))
}

fn client() -> Result<ClientOptions> {
    tenon_webclient::install_tls_provider();
    let trusted = Certificate::from_pem_bundle(MachineCertificates::current().to_pem().as_bytes())?;
    let options = ClientOptions::new().with_no_system_certificates(true);
    Ok(trusted.into_iter().fold(options, ClientOptions::with_root_certificate))
}
