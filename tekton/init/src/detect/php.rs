//! Detects PHP projects that use Composer.

use super::{Recipe, note_at, read_json, select_version};
use crate::project::Project;
use crate::toolchain::{COMPOSER_DIRECTORY, Language, composer_step, install_if_missing};
use crate::{Note, codes};

/// The extensions that are compiled into the official PHP images.
const INCLUDED_EXTENSIONS: &str = "ctype curl date dom fileinfo filter hash iconv json libxml \
    mbstring mysqlnd openssl pcre pdo pdo_sqlite phar posix random readline reflection session \
    simplexml sodium spl sqlite3 tokenizer xml xmlreader xmlwriter zlib";

/// The supported PHP linters, as `(package, config file name prefix, command)`.
const LINTERS: [(&str, &str, &str); 4] = [
    ("phpstan/phpstan", "phpstan.", "vendor/bin/phpstan analyse --no-progress"),
    ("vimeo/psalm", "psalm.xml", "vendor/bin/psalm"),
    ("squizlabs/php_codesniffer", "phpcs.xml", "vendor/bin/phpcs"),
    ("friendsofphp/php-cs-fixer", "php-cs-fixer", "vendor/bin/php-cs-fixer fix --dry-run --diff"),
];

pub(super) fn detect(project: &Project<'_>, notes: &mut Vec<Note>) -> Option<Recipe> {
    let file = project.first(&["composer.json"])?;
    let package = read_json(project, file, notes);
    // Composer's operator `~` has the meaning of Bundler's `~>`.
    let constraint = package["require"]["php"].as_str().map(|it| it.replace('~', "~>"));
    let version = select_version(project, Language::Php, (file, constraint.as_deref()), notes);
    let mut recipe = Recipe::new(file, Language::Php, version.as_deref());
    recipe.omits_subprojects = true;
    let requirements =
        ["require", "require-dev"].into_iter().filter_map(|key| package[key].as_object());
    let requirements: Vec<&str> =
        requirements.flat_map(|it| it.keys().map(String::as_str)).collect();
    recipe.first_step = Some(composer_step());
    recipe.install.push(format!("export PATH=\"$PATH:{COMPOSER_DIRECTORY}\""));
    // `composer install` accepts an outdated lock file.
    let validate = "[ ! -e composer.lock ] || composer validate --no-check-all --no-check-publish";
    recipe.install.push(validate.to_owned());
    if requirements.iter().any(|name| name.contains('/')) {
        recipe.install.push(install_if_missing("unzip", "git unzip"));
    }
    let mut install = "composer install --no-interaction --no-progress".to_owned();
    for name in requirements.iter().filter_map(|name| name.strip_prefix("ext-")) {
        if INCLUDED_EXTENSIONS.split(' ').all(|included| !included.eq_ignore_ascii_case(name)) {
            let message = format!(
                "the image {} lacks the extension `{name}`; use another image if the tests need it",
                recipe.image
            );
            notes.push(note_at(project, file, &format!("ext-{name}"), codes::INIT_IMAGE, message));
            install =
                "composer install --no-interaction --no-progress --ignore-platform-req='ext-*'"
                    .into();
        }
    }
    recipe.install.push(install);
    for (step, commands) in [("test", &mut recipe.test), ("lint", &mut recipe.lint)] {
        if !package["scripts"][step].is_null() {
            commands.push(format!("composer run-script {step}"));
            recipe.declared.push(step);
        }
    }
    if recipe.test.is_empty() {
        let command = if requirements.contains(&"pestphp/pest") {
            Some("vendor/bin/pest")
        } else if !requirements.contains(&"phpunit/phpunit") {
            None
        } else if project.paths().any(|path| path.starts_with("phpunit.")) {
            Some("vendor/bin/phpunit")
        } else {
            Some("vendor/bin/phpunit tests")
        };
        recipe.test.extend(command.map(str::to_owned));
        let check =
            "find . -name '*.php' -not -path './vendor/*' -print0 | xargs -0 -r -n 1 php -l";
        recipe.check.push(check.to_owned());
        recipe.test_later_if("grep -q '\"test\" *:' composer.json", "composer run-script test");
    }
    if recipe.lint.is_empty() {
        let has_file =
            |start| project.paths().any(|it| it.trim_start_matches('.').starts_with(start));
        let linters = LINTERS.iter().filter(|it| requirements.contains(&it.0) && has_file(it.1));
        recipe.lint.extend(linters.map(|(.., command)| (*command).to_owned()));
    }
    Some(recipe)
}
