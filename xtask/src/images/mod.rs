//! Builds the container images that the tests use, from packages of Debian or Ubuntu.
//!
//! These images are stand-ins for images such as `busybox` or `alpine/git`, and require no
//! registry. deploy/test-images/README.md describes them. Each image has the tag `tenon-test/NAME`.
//! It also has the tag `NAME`, unless the user has another image with this tag. The system tests
//! have a Docker daemon of their own, in which all these names are free.

mod recipes;
mod rootfs;

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use self::recipes::{RECIPES, Recipe};
use self::rootfs::RootDirectory;
use crate::command::{Result, command, read_output};
use crate::debian_packages;
use crate::timings::Step;

/// The label with the version of a test image. Images from other sources do not have this label.
const VERSION_LABEL: &str = "dev.tenon.test-image";

/// The number of test images that are built at the same time.
const PARALLEL_BUILDS: usize = 3;

/// Returns the version of the test images. It is a hash of all source files that determine their
/// content, so that changes lead to new images.
fn compute_version() -> String {
    let mut hasher = DefaultHasher::new();
    let sources = [
        include_str!("recipes.rs"),
        include_str!("rootfs.rs"),
        include_str!("../debian_packages.rs"),
        include_str!("files/bash-entrypoint.sh"),
        include_str!("files/crane.sh"),
        include_str!("files/node-entrypoint.sh"),
        include_str!("files/sshd_config"),
    ];
    sources.hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}

/// Downloads the packages of all images, so that [`build`] needs no network.
pub fn download_packages() -> Result {
    download_packages_of(&RECIPES.iter().collect::<Vec<_>>())
}

/// Downloads the packages of some images, so that [`build_only`] needs no network.
pub fn download_packages_only(names: &[&str]) -> Result {
    download_packages_of(&select_recipes(names))
}

fn select_recipes(names: &[&str]) -> Vec<&'static Recipe> {
    RECIPES.iter().filter(|recipe| names.contains(&recipe.name)).collect()
}

fn download_packages_of(recipes: &[&Recipe]) -> Result {
    let mut packages: Vec<&str> =
        recipes.iter().flat_map(|recipe| recipes::list_packages(recipe)).collect();
    packages.sort_unstable();
    packages.dedup();
    debian_packages::download(&packages)
}

/// Builds the test images that are missing or outdated. If `force` is true, builds all of them.
pub fn build(force: bool) -> Result {
    build_recipes(&RECIPES.iter().collect::<Vec<_>>(), force)
}

/// Builds the test images with these names, if they are missing or outdated.
pub fn build_only(names: &[&str]) -> Result {
    build_recipes(&select_recipes(names), false)
}

fn build_recipes(recipes: &[&Recipe], force: bool) -> Result {
    let step = Step::start("container images of the tests");
    let version = compute_version();
    let is_outdated =
        |recipe: &&Recipe| force || read_version(&test_tag(recipe)).as_ref() != Some(&version);
    let outdated: Vec<&Recipe> = recipes.iter().copied().filter(is_outdated).collect();
    if !outdated.is_empty() {
        download_packages_of(&outdated)?;
        step.report("packages downloaded");
        build_in_parallel(&outdated, &version)?;
    }
    for recipe in recipes {
        // The user may have pulled an image with this name.
        if exists(recipe.name) && read_version(recipe.name).is_none() {
            println!("    {} is another image; the stand-in is {}", recipe.name, test_tag(recipe));
        } else {
            read_output(command("docker", ["tag", &test_tag(recipe), recipe.name]))?;
        }
    }
    // Outdated images have lost their tags. The label makes sure that only images of the tests are
    // removed.
    let filter = format!("label={VERSION_LABEL}");
    read_output(command("docker", ["image", "prune", "--force", "--filter", &filter]))?;
    let up_to_date = recipes.len() - outdated.len();
    step.report(&format!("{} images built, {up_to_date} up to date", outdated.len()));
    Ok(())
}

fn build_in_parallel(recipes: &[&Recipe], version: &str) -> Result {
    let (next, errors) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    std::thread::scope(|scope| {
        for _ in 0..PARALLEL_BUILDS {
            scope.spawn(|| {
                while let Some(recipe) = recipes.get(next.fetch_add(1, Ordering::Relaxed)) {
                    if let Err(error) = build_image(recipe, version)
                        && let Ok(mut errors) = errors.lock()
                    {
                        errors.push(format!("cannot build the image {}: {error}", recipe.name));
                    }
                }
            });
        }
    });
    let errors = errors.into_inner().unwrap_or_default();
    if errors.is_empty() { Ok(()) } else { Err(errors.join("\n")) }
}

fn build_image(recipe: &Recipe, version: &str) -> Result {
    let step = Step::start_silently(recipe.name);
    let root = RootDirectory::create(recipe)?;
    let mut config: Vec<String> = recipe.config.iter().map(|line| (*line).to_owned()).collect();
    config.push(format!("LABEL {VERSION_LABEL}={version}"));
    root.import(&config, &test_tag(recipe))?;
    step.finish();
    Ok(())
}

/// Returns the tag for a test image. The tag never collides with images from other sources.
fn test_tag(recipe: &Recipe) -> String {
    format!("tenon-test/{}", recipe.name)
}

fn exists(image: &str) -> bool {
    read_output(command("docker", ["image", "inspect", image])).is_ok()
}

/// Returns the version of a test image, or `None` if the image does not exist or comes from another
/// source.
fn read_version(image: &str) -> Option<String> {
    let format = format!("{{{{ index .Config.Labels \"{VERSION_LABEL}\" }}}}");
    let inspect = command("docker", ["image", "inspect", "--format", &format, image]);
    let version = read_output(inspect).ok()?.trim().to_owned();
    Some(version).filter(|version| !version.is_empty() && version != "<no value>")
}
