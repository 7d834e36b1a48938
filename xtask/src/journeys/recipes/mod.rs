//! Checks that a pipeline from `tenon init` has the result of a fresh clone, even with warm caches.
//!
//! Each script in `projects/` creates a project whose test inspects the output of the build. If the
//! output differs from that of the first commit, the test fails and prints a line such as
//! `state: parts=a,b dependency=yes image=plain param=plain`. An edit changes one of these values,
//! so a run that uses outdated files either succeeds or prints the wrong state.

mod edit;
mod project;

pub use self::edit::Edit;
pub use self::project::Project;

/// The languages with their images and tools. With the tool `github`, the project has a workflow that
/// `tenon init` imports.
const LANGUAGES: [(&str, &str, &[&str]); 5] = [
    ("rust", "rust", &["cargo", "git", "vendor", "github"]),
    ("node", "node", &["npm", "unlocked", "pnpm", "yarn", "berry", "github"]),
    ("python", "python", &["pip", "uv", "poetry", "pipenv", "tox", "github"]),
    ("go", "golang", &["modules", "github"]),
    ("c", "gcc", &["make", "cmake", "meson", "autotools"]),
];

/// A kind of project for which `tenon init` generates its own commands.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Recipe {
    language: &'static str,
    tool: &'static str,
    /// The stage of the Dockerfile with the toolchain.
    pub image: &'static str,
}

impl Recipe {
    fn name(self) -> String {
        format!("recipe/{}/{}", self.language, self.tool)
    }
}

/// One edit of a recipe's project.
pub struct RecipeCase {
    pub recipe: Recipe,
    pub edit: Edit,
}

impl RecipeCase {
    /// Returns a name such as `recipe/node/pnpm/rename`.
    pub fn name(&self) -> String {
        format!("{}/{}", self.recipe.name(), self.edit.name())
    }
}

/// Returns all cases. Those with the same recipe are adjacent.
pub fn list_cases() -> Vec<RecipeCase> {
    let mut cases = Vec::new();
    for (language, image, tools) in LANGUAGES {
        for tool in tools {
            let recipe = Recipe { language, tool, image };
            cases.extend(Edit::ALL.map(|edit| RecipeCase { recipe, edit }));
        }
    }
    cases
}
