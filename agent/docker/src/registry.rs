//! Passes the credentials for pulling images to the Docker daemon.

use bollard::BollardRequest;
use bollard::auth::DockerCredentials;
use tenon_images::credentials::{self, Credentials, FoundCredentials};
use tenon_task::image_map::full_name;

/// Searches the image pull secrets and the user's logins for the credentials of an image.
pub async fn find_credentials(image: &str, pull_configs: &[Vec<u8>]) -> FoundCredentials {
    credentials::find_credentials(&full_name(image), pull_configs).await
}

/// Converts credentials to the form that the Docker daemon expects.
pub fn to_docker_credentials(credentials: Credentials) -> DockerCredentials {
    DockerCredentials {
        username: credentials.username,
        password: credentials.password,
        identitytoken: credentials.identity_token,
        registrytoken: credentials.registry_token,
        serveraddress: credentials.server_address,
        ..DockerCredentials::default()
    }
}

/// Changes the encoding of the registry credentials in a request to the URL-safe base64 alphabet.
/// The client library uses the standard alphabet, which the Docker daemon cannot decode. It would
/// silently ignore the credentials.
pub fn use_url_safe_base64(mut request: BollardRequest) -> BollardRequest {
    if let Some(value) = request.headers_mut().get_mut("X-Registry-Auth")
        && let Ok(text) = value.to_str()
        && let Ok(readable) = text.replace('+', "-").replace('/', "_").parse()
    {
        *value = readable;
    }
    request
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE;
    use bollard::query_parameters::CreateImageOptionsBuilder;
    use futures_util::StreamExt as _;
    use tokio::io::{AsyncBufReadExt as _, BufReader};
    use tokio::net::UnixListener;

    use super::*;

    #[tokio::test]
    async fn passwords_are_encoded_for_the_daemon() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("docker.sock");
        let daemon = UnixListener::bind(&socket).unwrap();
        let url = format!("unix://{}", socket.display());
        let docker = bollard::Docker::connect_with_unix(&url, 5, bollard::API_DEFAULT_VERSION);
        let docker = docker.unwrap().with_request_modifier(use_url_safe_base64);
        // The two base64 alphabets encode this password differently.
        let password = "???>>>~~~";
        let credentials =
            DockerCredentials { password: Some(password.to_owned()), ..Default::default() };
        let options = CreateImageOptionsBuilder::default().from_image("r.io/x:1").build();
        let mut pull = docker.create_image(Some(options), None, Some(credentials));
        let auth = async {
            let mut lines = BufReader::new(daemon.accept().await.unwrap().0).lines();
            loop {
                let line = lines.next_line().await.unwrap().unwrap();
                match line.split_once(": ") {
                    Some((name, auth)) if name.eq_ignore_ascii_case("X-Registry-Auth") => {
                        return URL_SAFE.decode(auth).expect("daemons read this base64");
                    }
                    _ => {}
                }
            }
        };
        let auth = tokio::select! {
            answer = pull.next() => panic!("nobody has answered: {answer:?}"),
            auth = auth => auth,
        };
        let told: DockerCredentials = serde_json::from_slice(&auth).unwrap();
        assert_eq!(told.password.as_deref(), Some(password));
    }
}
