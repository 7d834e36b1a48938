//! Detects Ruby projects and their test framework.

use super::{Recipe, capture, select_version};
use crate::project::Project;
use crate::toolchain::Language;
use crate::{Note, versions};

pub(super) fn detect(project: &Project<'_>, notes: &mut Vec<Note>) -> Option<Recipe> {
    let has_code = project.paths().any(|path| path.ends_with(".rb"));
    let file = project.first(&["Gemfile"]).or(project.first(&["Rakefile"]).filter(|_| has_code))?;
    let gemspec = project.paths().find(|path| path.ends_with(".gemspec") && !path.contains('/'));
    let gems = project.text("Gemfile") + &gemspec.map(|it| project.text(it)).unwrap_or_default();
    let pattern = r#"(?m)(?:^\s*ruby[ (]+|required_ruby_version\s*=[^'"\n]*)(['"].*['"])"#;
    let constraint = capture(pattern, &gems).map(|it| it.replace(['"', '\''], ""));
    let exact = constraint.as_deref().and_then(|it| versions::truncate(it, 3));
    let source = (gemspec.unwrap_or(file), constraint.as_deref());
    let version = exact.or_else(|| select_version(project, Language::Ruby, source, notes));
    let mut recipe = Recipe::new(file, Language::Ruby, version.as_deref());
    recipe.omits_subprojects = true;
    let has_gem =
        |name: &str| gems.contains(&format!("\"{name}")) || gems.contains(&format!("'{name}"));
    let mut prefix = "";
    if file == "Gemfile" {
        // Without containers, the default directory is read-only. Unlike BUNDLE_PATH, this variable
        // keeps the gems of the image visible.
        recipe.env.push(("GEM_HOME", "/workspace/gems".to_owned()));
        recipe.install.push("[ ! -e Gemfile.lock ] || export BUNDLE_FROZEN=true".to_owned());
        recipe.install.push("bundle install".to_owned());
        prefix = "bundle exec ";
    }
    let rakefile = project.text("Rakefile");
    let has_rake_test =
        ["TestTask", "task :test", "task test:"].iter().any(|it| rakefile.contains(it));
    let has_tests = project.paths().any(|path| path.starts_with("test/") && path.ends_with(".rb"));
    recipe.test.extend(if has_gem("rspec") || project.has(".rspec") {
        Some(format!("{prefix}rspec"))
    } else if project.has("bin/rails") {
        Some(format!("{prefix}rails test"))
    } else if has_rake_test {
        // Bundler only starts programs of gems that the Gemfile lists.
        Some(format!("{}rake test", if has_gem("rake") { prefix } else { "" }))
    } else if has_tests {
        let load = r#"Dir["test/**/{test_*,*_test}.rb"].each { |file| require "./#{file}" }"#;
        Some(format!("{prefix}ruby -Ilib -Itest -e '{load}'"))
    } else {
        None
    });
    recipe.test_later_if("[ -d spec ]", &format!("{prefix}rspec"));
    let check = "find . -name '*.rb' -not -path './vendor/*' -print0 | xargs -0 -r -n 1 ruby -c";
    recipe.check.push(check.to_owned());
    if has_gem("rubocop") && project.has(".rubocop.yml") {
        recipe.lint.push(format!("{prefix}rubocop"));
    } else if has_gem("standard") {
        recipe.lint.push(format!("{prefix}standardrb"));
    }
    Some(recipe)
}
