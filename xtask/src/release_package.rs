//! `cargo xtask package`: creates a Debian package and an archive with the same files.
//!
//! The archive can be extracted to a directory such as /usr/local.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use crate::command::{
    Result, cargo, command, is_installed, read_output, repository, run, target_dir,
};
use crate::debian_packages;
use crate::timings::Step;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The Cargo profile of the program in the packages. The benchmarks measure the same build.
pub const PROFILE: &str = "dist";

const USAGE: &str = "usage: cargo xtask package [--debug] [--binary FILE] [--to DIR] [--check]";

/// The systemd services in the packages. Each service has a file with its settings.
const SERVICES: [&str; 2] = ["coordinator", "agent"];

/// The command-line options of `cargo xtask package`.
#[derive(Default)]
struct Options {
    /// True if the packages contain a debug build, which compiles faster than a release build.
    debug: bool,
    /// The path of an existing `tenon` program to package. Without it, Tenon is built first.
    binary: Option<PathBuf>,
    /// The directory in which the packages are created.
    to: Option<PathBuf>,
    /// True if `cargo install --git` is tested as well.
    check: bool,
}

fn parse_options(args: &[String]) -> Result<Options> {
    let mut options = Options::default();
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        let mut parse_path = || {
            let path = args.next().ok_or_else(|| format!("{arg} needs a value; {USAGE}"))?;
            Ok::<_, String>(std::path::absolute(path).unwrap_or(path.into()))
        };
        match arg.as_str() {
            "--debug" => options.debug = true,
            "--check" => options.check = true,
            "--binary" => options.binary = Some(parse_path()?),
            "--to" => options.to = Some(parse_path()?),
            _ => return Err(format!("unknown option {arg}; {USAGE}")),
        }
    }
    Ok(options)
}

/// Creates the archive with Tenon. If `dpkg-deb` is installed, also creates the Debian package.
pub fn package(args: &[String], ask: bool) -> Result {
    let options = parse_options(args)?;
    let output_dir = options.to.clone().unwrap_or_else(|| target_dir().join("package"));
    // Packages for tests are compressed less, because this is faster.
    let is_release = !options.debug && options.binary.is_none();
    let level = if is_release { "-9" } else { "-1" };
    let binary = match options.binary {
        Some(binary) => binary,
        None => build(options.debug)?,
    };
    let step = Step::start("packages");
    debian_packages::install_missing(ask, &[("strip", "binutils"), ("gzip", "gzip")])?;
    let name = format!("tenon-{VERSION}-linux-{}", std::env::consts::ARCH);
    let prefix = output_dir.join(&name);
    install_files(&binary, &prefix)?;
    if is_release {
        report_size(&prefix.join("bin/tenon"))?;
    }
    // All files get the time of the commit, so that the same commit results in the same package.
    let time = read_output(command("git", ["log", "-1", "--format=%ct"]))?;
    let time = time.trim();
    let archive = output_dir.join(format!("{name}.tar.gz"));
    let mut tar = command("tar", ["--sort=name", "--owner=0", "--group=0", "--numeric-owner"]);
    tar.arg(format!("--mtime=@{time}")).arg(format!("--use-compress-program=gzip -n {level}"));
    tar.arg("--create").arg("--file").arg(&archive);
    tar.arg("--directory").arg(&output_dir).arg(&name);
    run(tar)?;
    println!("{}", archive.display());
    if is_installed("dpkg-deb") {
        debian_packages::install_missing(ask, &[("dpkg-shlibdeps", "dpkg-dev")])?;
        let compression = if is_release { ["-Zxz", "-z6"] } else { ["-Znone", "-z0"] };
        let package = create_debian_package(&prefix, &output_dir, time, compression)?;
        println!("{}", package.display());
    } else {
        println!("no Debian package created, because dpkg-deb is not installed");
    }
    describe(&prefix, fs::remove_dir_all(&prefix))?;
    step.finish();
    if options.check { test_installation_from_git(options.debug) } else { Ok(()) }
}

/// Adds the path of a file to the message of an I/O error.
fn describe<T>(path: &Path, result: std::io::Result<T>) -> Result<T> {
    result.map_err(|error| format!("{}: {error}", path.display()))
}

/// Builds Tenon and returns the path of the program `tenon`.
fn build(debug: bool) -> Result<PathBuf> {
    let step = Step::start("build");
    let (profile, directory) = if debug { ("dev", "debug") } else { (PROFILE, PROFILE) };
    run(cargo(&["build", "--locked", "--package", "tenon", "--profile", profile]))?;
    step.finish();
    Ok(target_dir().join(directory).join("tenon"))
}

/// Prints the size of the program.
fn report_size(program: &Path) -> Result {
    let bytes = describe(program, fs::metadata(program))?.len();
    println!("the program has {bytes} bytes");
    Ok(())
}

/// Removes a directory if it exists.
pub fn remove_dir(path: &Path) -> Result {
    if path.exists() { describe(path, fs::remove_dir_all(path)) } else { Ok(()) }
}

/// Writes a file and creates its parent directories.
fn write_file(path: &Path, content: impl AsRef<[u8]>, mode: u32) -> Result {
    describe(path, path.parent().map_or(Ok(()), fs::create_dir_all))?;
    describe(path, fs::write(path, content))?;
    describe(path, fs::set_permissions(path, fs::Permissions::from_mode(mode)))
}

/// Copies a file of the repository.
fn copy_file(from: &str, to: &Path, mode: u32) -> Result {
    let from = repository().join(from);
    write_file(to, describe(&from, fs::read(&from))?, mode)
}

/// Copies all files that the packages contain to the directory `prefix`, such as `bin/tenon`.
fn install_files(binary: &Path, prefix: &Path) -> Result {
    remove_dir(prefix)?;
    let program = prefix.join("bin/tenon");
    write_file(&program, "", 0o755)?;
    let mut strip = command("strip", ["-o"]);
    strip.arg(&program).arg(binary);
    run(strip)?;

    for service in SERVICES {
        let unit = format!("tenon-{service}.service");
        let installed = prefix.join("lib/systemd/system").join(&unit);
        copy_file(&format!("deploy/systemd/{unit}"), &installed, 0o644)?;
    }
    copy_file("deploy/apparmor/tenon", &prefix.join("share/tenon/apparmor/tenon"), 0o644)?;
    for name in ["nginx.conf", "Caddyfile"] {
        let installed = prefix.join("share/tenon/proxy").join(name);
        copy_file(&format!("deploy/proxy/{name}"), &installed, 0o644)?;
    }
    for (shell, path) in [
        ("bash", "share/bash-completion/completions/tenon"),
        ("zsh", "share/zsh/site-functions/_tenon"),
        ("fish", "share/fish/vendor_completions.d/tenon.fish"),
    ] {
        let script = read_output(command(&program.display().to_string(), ["completions", shell]))?;
        write_file(&prefix.join(path), script, 0o644)?;
    }
    let manual_pages = prefix.join("share/man/man1");
    let mut man = command(&program.display().to_string(), ["man", "--dir"]);
    man.arg(&manual_pages);
    run(man)?;
    let mut gzip = command("gzip", ["-9", "-n", "--recursive"]);
    gzip.arg(&manual_pages);
    run(gzip)?;

    let documents = prefix.join("share/doc/tenon");
    copy_file("LICENSE", &documents.join("LICENSE"), 0o644)?;
    let examples = read_output(command("git", ["ls-files", "examples"]))?;
    examples.lines().try_for_each(|example| copy_file(example, &documents.join(example), 0o644))
}

/// Creates a Debian package that contains the files below `prefix`.
fn create_debian_package(
    prefix: &Path,
    output_dir: &Path,
    time: &str,
    compression: [&str; 2],
) -> Result<PathBuf> {
    let architecture = read_output(command("dpkg", ["--print-architecture"]))?;
    let architecture = architecture.trim();
    // Debian sorts `1.0~rc1` before `1.0`, but `1.0-rc1` after it.
    let version = VERSION.replace('-', "~");
    let root = output_dir.join("debian");
    remove_dir(&root)?;
    describe(&root, fs::create_dir_all(&root))?;
    let mut copy = command("cp", ["--archive"]);
    copy.arg(prefix).arg(root.join("usr"));
    run(copy)?;
    add_debian_files(&root, &version, time)?;

    let control = root.join("DEBIAN");
    let mut settings = String::new();
    for service in SERVICES {
        let file = format!("etc/tenon/{service}.env");
        // The file can contain a token, so only root may read it.
        copy_file(&format!("deploy/systemd/{service}.env"), &root.join(&file), 0o600)?;
        settings.push_str(&format!("/{file}\n"));
    }
    write_file(&control.join("conffiles"), settings, 0o644)?;
    for script in ["postinst", "prerm", "postrm"] {
        copy_file(&format!("deploy/debian/{script}"), &control.join(script), 0o755)?;
    }
    let mut checksums = command("sh", ["-c", "find usr -type f | LC_ALL=C sort | xargs md5sum"]);
    checksums.current_dir(&root);
    write_file(&control.join("md5sums"), read_output(checksums)?, 0o644)?;
    let mut size = command("du", ["--summarize", "--apparent-size", "--block-size=1024"]);
    size.arg(root.join("usr"));
    let size = read_output(size)?;
    let constant_fields = repository().join("deploy/debian/control");
    let constant_fields = describe(&constant_fields, fs::read_to_string(&constant_fields))?;
    let fields = format!(
        "Version: {version}\nArchitecture: {architecture}\nInstalled-Size: {}\nDepends: {}\n",
        size.split_whitespace().next().unwrap_or("0"),
        find_library_packages(&root.join("usr/bin/tenon"), output_dir)?,
    );
    write_file(&control.join("control"), fields + &constant_fields, 0o644)?;

    let package = output_dir.join(format!("tenon_{version}_{architecture}.deb"));
    let mut build = command("dpkg-deb", ["--root-owner-group"]);
    build.args(compression).arg("--build").arg(&root).arg(&package);
    build.env("SOURCE_DATE_EPOCH", time);
    read_output(build)?;
    describe(&root, fs::remove_dir_all(&root))?;
    Ok(package)
}

/// Moves files to the paths that Debian requires, and adds the copyright file and the changelog.
fn add_debian_files(root: &Path, version: &str, time: &str) -> Result {
    let share = root.join("usr/share");
    let zsh = share.join("zsh/vendor-completions");
    describe(&zsh, fs::rename(share.join("zsh/site-functions"), &zsh))?;
    let documents = share.join("doc/tenon");
    // Debian has its own copy of each common licence. The copyright file refers to it.
    describe(&documents, fs::remove_file(documents.join("LICENSE")))?;
    copy_file("deploy/debian/copyright", &documents.join("copyright"), 0o644)?;
    let date = ["--utc", "--rfc-email", "--date", &format!("@{time}")];
    let date = read_output(command("date", date))?;
    let changelog = format!(
        "tenon ({version}) unstable; urgency=medium\n\n  * Release {VERSION}.\n\n -- {}  {date}",
        "The Tenon authors <https://github.com/tenon-ci/tenon>"
    );
    write_file(&documents.join("changelog"), changelog, 0o644)?;
    let mut gzip = command("gzip", ["-9", "-n"]);
    gzip.arg(documents.join("changelog"));
    run(gzip)
}

/// Returns the dependencies for the Debian package: the packages that provide the program's shared
/// libraries.
fn find_library_packages(program: &Path, output_dir: &Path) -> Result<String> {
    // dpkg-shlibdeps only runs in the directory of a source package.
    let source = output_dir.join("source");
    write_file(
        &source.join("debian/control"),
        "Source: tenon\n\nPackage: tenon\nArchitecture: any\n",
        0o644,
    )?;
    let mut shlibdeps = command("dpkg-shlibdeps", ["-O"]);
    shlibdeps.arg(program).current_dir(&source);
    let output = read_output(shlibdeps)?;
    describe(&source, fs::remove_dir_all(&source))?;
    let packages = output.trim().strip_prefix("shlibs:Depends=");
    packages
        .map(str::to_owned)
        .ok_or_else(|| format!("unknown output of dpkg-shlibdeps: {output:?}"))
}

/// Tests whether users can install Tenon with `cargo install --git`, and then runs an example.
///
/// Uses a separate target directory, because cargo would otherwise reuse the build of the checkout.
/// This compiles all crates again, and is therefore not part of the tests.
fn test_installation_from_git(debug: bool) -> Result {
    let step = Step::start("cargo install --git");
    let root = target_dir().join("package/installed");
    let mut install = cargo(&["install", "--locked", "--force", "tenon", "--git"]);
    install.arg(format!("file://{}", repository().display())).arg("--root").arg(&root);
    install.arg("--target-dir").arg(target_dir().join("package/build"));
    install.args(debug.then_some("--debug"));
    run(install)?;
    let tenon = root.join("bin/tenon").display().to_string();
    let mut example = command(&tenon, ["run", "--backend", "host", "--file"]);
    example.arg(repository().join("examples/hello.yaml")).current_dir("/");
    example.env("TENON_STATE_DIR", root.join("state"));
    run(example)?;
    step.finish();
    Ok(())
}
