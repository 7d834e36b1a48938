//! Runs the program `git` with the credentials of a repository, and with limits on time and size.

use std::path::Path;
use std::time::Duration;

use tenon_forge::{Forge, Repository, remove_credentials};
use tenon_resolve::git::{GitConfig, ProcessLimits, ProgramOutput};
use tenon_service::{StepError, cpu_budget};

/// The timeout of a Git command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);
/// The maximum size in bytes of a file that Git may write.
const MAX_GIT_FILE_BYTES: u64 = 2 << 30;
/// The maximum size in bytes of a single object that Git may hold in memory.
const MAX_GIT_OBJECT_BYTES: u64 = 512 << 20;
/// The maximum memory in bytes of each process of a fetch.
const MAX_FETCH_MEMORY: u64 = 1 << 30;
/// The maximum memory in bytes of other Git commands. A few small trees can contain millions of
/// paths.
const MAX_COMMAND_MEMORY: u64 = 192 << 20;
/// The maximum CPU time of other Git commands.
const MAX_COMMAND_CPU_SECONDS: u64 = 5;
/// The maximum size of a Git command's output, in bytes.
pub const MAX_OUTPUT_BYTES: usize = 16 << 20;
/// The text in Git's error for a redirect that it has not followed.
const REDIRECT_ERROR: &str = "returned error: 30";

/// Git's message for the HTTP status "Too Many Requests".
const RATE_LIMIT_ERROR: &str = "returned error: 429";
/// The pause after that status. Git does not reveal the header `Retry-After`.
const RATE_LIMIT_SECONDS: u64 = 60;

/// Returns the protocols, limits and credentials for a repository. [`GitService::configure_git`] adds
/// the restrictions for its address.
pub fn create_git_config(repository: &Repository) -> GitConfig {
    let url = &*repository.url;
    let protocols = match url.split_once("://") {
        None if url.starts_with('/') => "file",
        None => "ssh",
        Some(("http", _)) => "http:https",
        Some((scheme, _)) => scheme,
    };
    let settings = [
        ("remote.origin.url", url),
        ("remote.origin.promisor", "true"),
        // Git streams larger files instead of holding them in memory.
        ("core.bigFileThreshold", "16m"),
        // Each thread has its own cache, which counts towards the memory limit.
        ("pack.threads", "2"),
    ];
    let mut settings = settings.map(|(key, value)| (key.to_owned(), value.to_owned())).to_vec();
    let is_web = url.starts_with("http");
    let login = match (repository.forge, &repository.token) {
        // An HTTP access token of Bitbucket Data Center has no user name. It must be sent in a
        // header.
        (Some(Forge::BitbucketServer), Some(token)) if is_web => {
            let header = format!("http.{}.extraHeader", server_url(url));
            settings.push((header, format!("Authorization: Bearer {token}")));
            // After a redirect, Git would send the header to the new server.
            settings.push(("http.followRedirects".to_owned(), "false".to_owned()));
            None
        }
        _ => repository.git_credentials().filter(|_| is_web),
    };
    GitConfig {
        url: url.to_owned(),
        login,
        protocols: protocols.to_owned(),
        settings,
        environment: vec![("GIT_ALLOC_LIMIT".to_owned(), MAX_GIT_OBJECT_BYTES.to_string())],
        isolated_home: None,
        limits: ProcessLimits {
            file_size: Some(MAX_GIT_FILE_BYTES),
            memory: Some(MAX_FETCH_MEMORY),
            cpu_seconds: None,
        },
    }
}

/// Returns the `https://host:port/` prefix of a URL.
fn server_url(url: &str) -> String {
    let (scheme, rest) = url.split_once("://").unwrap_or(("https", url));
    format!("{scheme}://{}/", rest.split('/').next().unwrap_or_default())
}

/// Runs a Git command with the repository's credentials. If Bitbucket Data Center rejects the
/// token, retries with a user name and password, which a proxy may require.
pub async fn run_with_credentials(
    git: &mut GitConfig,
    repository: &Repository,
    dir: &Path,
    args: &[&str],
) -> Result<ProgramOutput, StepError> {
    let mut output = run_git(git, dir, args, "").await?;
    // With restricted addresses, Git follows no redirects. GitLab redirects to the URL with `.git`.
    if output.stderr.contains(REDIRECT_ERROR) && !git.url.ends_with(".git") {
        git.settings.push((format!("url.{}.git.insteadOf", git.url), git.url.clone()));
        git.url.push_str(".git");
        // The longest prefix wins, so this keeps Git from adding the ending twice.
        git.settings.push((format!("url.{}.insteadOf", git.url), git.url.clone()));
        output = run_git(git, dir, args, "").await?;
    }
    let is_header = |(key, _): &(String, String)| key.ends_with(".extraHeader");
    if !output.is_denied() || !git.settings.iter().any(is_header) {
        return Ok(output);
    }
    git.settings.retain(|setting| !is_header(setting));
    git.login = repository.git_credentials();
    run_git(git, dir, args, "").await
}

/// Runs a Git command with limits for its time and memory.
pub async fn run_git(
    git: &GitConfig,
    dir: &Path,
    args: &[&str],
    input: &str,
) -> Result<ProgramOutput, StepError> {
    let mut git = git.clone();
    // Listing refs reads no commits, and is needed to report that the budget is used up.
    if args.first() != Some(&"ls-remote") {
        git.limits.cpu_seconds = Some(cpu_budget::remaining_seconds()?);
    }
    if !args.contains(&"fetch") {
        git.limits.memory = Some(MAX_COMMAND_MEMORY);
        git.limits.cpu_seconds = Some(MAX_COMMAND_CPU_SECONDS);
    }
    let run = git.run(dir, args, input.as_bytes(), MAX_OUTPUT_BYTES);
    let output = tokio::time::timeout(COMMAND_TIMEOUT, run).await.map_err(|_| {
        let seconds = COMMAND_TIMEOUT.as_secs();
        StepError::Temporary(format!(
            "{} did not respond to git within {seconds} s",
            remove_credentials(&git.url)
        ))
    })?;
    let output = output.map_err(|error| StepError::Temporary(error.to_string()))?;
    cpu_budget::charge(output.cpu_time);
    Ok(output)
}

/// Converts the output of a failed Git command to an error. Network problems are temporary errors.
pub fn git_error(git: &GitConfig, output: &ProgramOutput) -> StepError {
    let url = remove_credentials(&git.url);
    if let Some(limit) = find_exceeded_limit(output) {
        return StepError::Permanent(format!("git cannot read {url}: {limit}"));
    }
    let message = format!("git cannot read {url}: {}", output.why());
    match output.is_denied() || output.has_no_repository() {
        true if git.login.is_some() => StepError::Permanent(format!(
            "{message}; check the URL and the permissions of the token"
        )),
        true if git.url.starts_with("http") => StepError::Permanent(format!(
            "{message}; check the URL. A private repository needs a token: --token-file FILE"
        )),
        true => StepError::Permanent(format!(
            "{message}; check that the coordinators have permission to read it"
        )),
        false if output.stderr.contains(REDIRECT_ERROR) => StepError::Temporary(format!(
            "{message}; if the repository was renamed, run `tenon repos add` with its new URL, its \
             token and its current --name"
        )),
        false if output.stderr.contains(RATE_LIMIT_ERROR) => {
            StepError::RateLimited(message, RATE_LIMIT_SECONDS)
        }
        false => StepError::Temporary(message),
    }
}

/// Describes the limit that has stopped a Git command, if any.
pub fn find_exceeded_limit(output: &ProgramOutput) -> Option<String> {
    let has_error = |text: &str| output.stderr.contains(text);
    let (what, bytes) = if output.too_much {
        ("the output of git", MAX_OUTPUT_BYTES as u64)
    } else if has_error("died of signal 25") || has_error("File too large") {
        ("the size of the fetch", MAX_GIT_FILE_BYTES)
    } else if has_error(" over limit ") {
        ("the size of an object", MAX_GIT_OBJECT_BYTES)
    } else if output.exceeds_cpu_limit {
        return Some(format!(
            "git exceeds its limit of {MAX_COMMAND_CPU_SECONDS} CPU seconds for a local command, or {} in total",
            cpu_budget::limit().as_secs()
        ));
    } else if output.stderr.lines().any(is_out_of_memory) {
        let (command, fetch) = (MAX_COMMAND_MEMORY >> 20, MAX_FETCH_MEMORY >> 20);
        return Some(format!(
            "git exceeds its memory limit of {command} MiB, or {fetch} MiB for a fetch"
        ));
    } else {
        return None;
    };
    Some(format!("{what} exceeds the limit of {} MiB", bytes >> 20))
}

/// Returns whether a line of Git's errors says that this process, and not the server, lacks memory.
fn is_out_of_memory(line: &str) -> bool {
    let line = line.to_lowercase();
    !line.starts_with("remote:")
        && ["out of memory", "cannot allocate memory"].iter().any(|text| line.contains(text))
}

/// Runs a Git command that must succeed, and returns its output.
pub async fn run_required(git: &GitConfig, dir: &Path, args: &[&str]) -> Result<String, StepError> {
    let output = run_git(git, dir, args, "").await?;
    match output.status.success() && !output.too_much {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(git_error(git, &output)),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_few_trees_with_endless_paths_fail_permanently() {
        let dir = tempfile::tempdir().unwrap();
        let git = create_git_config(&Repository { url: "/none".into(), ..Repository::default() });
        let run = async |args: &[&str], input: &str| {
            let output = run_git(&git, dir.path(), args, input).await.unwrap();
            String::from_utf8(output.stdout).unwrap().trim().to_owned()
        };
        run(&["init", "--bare", "."], "").await;
        let (empty, blob) = (run(&["mktree"], "").await, ["hash-object", "-w", "--stdin"]);
        let file = format!("100644 blob {}", run(&blob, "").await);
        for (mut entry, limit) in [(file, "memory limit"), (format!("040000 tree {empty}"), "CPU")]
        {
            let mut tree = String::new();
            for _ in 0..14 {
                let entries: Vec<_> = (0..10).map(|name| format!("{entry}\t{name}\n")).collect();
                tree = run(&["mktree"], &entries.concat()).await;
                entry = format!("040000 tree {tree}");
            }
            let listed = run_required(&git, dir.path(), &["diff-tree", "-r", &empty, &tree]).await;
            assert!(matches!(listed, Err(StepError::Permanent(why)) if why.contains(limit)));
        }
        assert!(is_out_of_memory("fatal: inflateInit: out of memory (no message)"));
    }

    #[tokio::test]
    async fn the_cpu_time_of_child_processes_counts_towards_one_budget() {
        let git = create_git_config(&Repository { url: "/none".into(), ..Repository::default() });
        let dir = std::env::temp_dir();
        // The last argument gives the command the limits of a fetch.
        let endless =
            ["-c", "alias.spin=!exec 2>/dev/null; (while :; do :; done); false", "spin", "fetch"];
        let commands = async {
            for (args, limit) in
                [(&endless[..], "in total"), (&["version"], "fetching and parsing")]
            {
                let output = run_required(&git, &dir, args).await;
                assert!(matches!(output, Err(StepError::Permanent(why)) if why.contains(limit)));
            }
        };
        cpu_budget::scope(Duration::from_millis(100), commands).await;
    }

    #[tokio::test]
    async fn a_token_in_a_header_does_not_follow_a_redirect() {
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let other = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let path = "scm/team/app.git";
        let repository = Repository {
            url: format!("http://{}/{path}", server.local_addr().unwrap()),
            forge: Some(Forge::BitbucketServer),
            token: Some("marker".to_owned()),
            ..Repository::default()
        };
        let redirect = format!(
            "HTTP/1.1 302 Found\r\nLocation: http://{}/{path}/info/refs?service=git-upload-pack\r\n\
             Content-Length: 0\r\n\r\n",
            other.local_addr().unwrap()
        );
        let mut responder = tokio::task::JoinSet::new();
        responder.spawn(async move {
            let mut stream = BufReader::new(server.accept().await.unwrap().0);
            let mut head = String::new();
            while stream.read_line(&mut head).await.unwrap() > "\r\n".len() {}
            stream.write_all(redirect.as_bytes()).await.unwrap();
            head
        });

        let (mut git, dir) = (create_git_config(&repository), std::env::temp_dir());
        let list = ["ls-remote", "origin"];
        let output = tokio::select! {
            output = run_with_credentials(&mut git, &repository, &dir, &list) => output,
            _ = other.accept() => panic!("Git has followed the redirect"),
        };
        let Ok(output) = output else { panic!("Git did not run") };
        assert!(output.stderr.contains("returned error: 302"), "{}", output.stderr);
        assert!(responder.join_next().await.unwrap().unwrap().contains("Bearer marker"));
    }
}
