//! Detects a Dockerfile, and creates commands that check it without a Docker daemon.

use super::{Recipe, lines};
use crate::Note;
use crate::project::Project;

/// A small image with a shell.
pub const IMAGE: &str = "busybox:1.37";

pub(super) fn detect(project: &Project<'_>, _: &mut Vec<Note>) -> Option<Recipe> {
    let file = project.first(&["Dockerfile", "Containerfile"])?;
    let test = lines(&[
        "# Checks that the files for the image exist. To build the image, a step needs a Docker daemon:",
        "# use the image docker:28-cli, a volume with the socket, and `tenon run --allow-docker-socket`.",
        &format!("grep -i 'from ' {file}"),
        &format!("sed -n 's/^ *[Cc][Oo][Pp][Yy]  *//p' {file} |"),
        // This check skips variables, lists in brackets, and files from other stages.
        "grep -v -e --from -e '[][$<\"\\]' |",
        "while read -r line; do",
        "  set -- $line",
        "  while [ $# -gt 1 ]; do",
        "    case $1 in --* | *[*?]*) ;; *) ls -d \"./$1\" ;; esac",
        "    shift",
        "  done",
        "done",
    ]);
    Some(Recipe { file, image: IMAGE.to_owned(), program: "sh", test, ..Recipe::default() })
}
