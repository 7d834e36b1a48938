//! Prints the results of `tenon images` as text, JSON or YAML.

use serde_json::{Value, json};
use tenon_engine::Time;
use tenon_images::{Image, ImageSummary, PruneResult, short_name};
use tenon_process::exit::Failure;
use tenon_reporter::pretty::format_size;

use crate::args::Output;
use crate::output::{format_table, print_output};
use crate::times::format_age;

/// Prints all stored images.
pub fn print_list(output: Output, images: &[ImageSummary]) -> Result<(), Failure> {
    let values: Vec<Value> = images.iter().map(to_json).collect();
    print_output(output, &values, || {
        if images.is_empty() {
            return "there are no images yet; `tenon images pull IMAGE` adds one\n".to_owned();
        }
        let rows: Vec<[String; 4]> = images.iter().flat_map(table_rows).collect();
        format_table(&["ID", "SIZE", "LAST USED", "NAME"], &rows)
    })
}

/// Prints the images that a command has added. `stored` contains all images of the store.
pub fn print_added(
    output: Output,
    verb: &str,
    added: &[Image],
    stored: &[ImageSummary],
) -> Result<(), Failure> {
    let size = |image: &Image| {
        stored.iter().find(|summary| summary.id == image.id).map_or(0, |summary| summary.size)
    };
    let describe = |image: &Image| json!({"name": image.name, "id": image.id, "digest": image.digest, "bytes": size(image)});
    let format_line = |image: &Image| {
        let (name, id) = (short_name(&image.name), short_id(&image.id));
        format!("{verb} {name} (ID {id}, {})\n", format_size(size(image)))
    };
    let values: Vec<Value> = added.iter().map(describe).collect();
    print_output(output, &values, || added.iter().map(format_line).collect())
}

/// Prints the images that a command has removed, and the freed disk space.
pub fn print_removed(output: Output, result: &PruneResult) -> Result<(), Failure> {
    let value = json!({
        "removed": result.removed.iter().map(to_json).collect::<Vec<_>>(),
        "freedBytes": result.freed_bytes,
        "remainingBytes": result.remaining_bytes,
    });
    print_output(output, &value, || {
        let mut text = String::new();
        for image in &result.removed {
            text += &format!(
                "removed {} (ID {})\n",
                display_names(image).join(", "),
                short_id(&image.id)
            );
        }
        let (freed, remaining) =
            (format_size(result.freed_bytes), format_size(result.remaining_bytes));
        text + &format!("freed {freed}; the remaining images use {remaining}\n")
    })
}

fn to_json(image: &ImageSummary) -> Value {
    json!({
        "id": image.id,
        "names": image.names,
        "bytes": image.size,
        "usedAt": Time(image.last_used_ms).to_string(),
        "inUse": image.in_use,
    })
}

/// Returns one row for each name of an image.
fn table_rows(image: &ImageSummary) -> Vec<[String; 4]> {
    let last_used =
        if image.in_use { "in use".to_owned() } else { format_age(Time(image.last_used_ms)) };
    let row = |name: &str| {
        [
            short_id(&image.id).to_owned(),
            format_size(image.size),
            last_used.clone(),
            name.to_owned(),
        ]
    };
    display_names(image).into_iter().map(row).collect()
}

/// Returns an image's short names for display. Digest references are only included if the image has
/// no tag.
fn display_names(image: &ImageSummary) -> Vec<&str> {
    let names = image.names.iter().map(|name| short_name(name));
    let (pinned, tagged): (Vec<&str>, Vec<&str>) = names.partition(|name| name.contains('@'));
    [tagged, pinned]
        .into_iter()
        .find(|names| !names.is_empty())
        .unwrap_or_else(|| vec!["<no name>"])
}

/// Returns the first 12 hexadecimal digits of an image ID, as Docker shows them.
fn short_id(id: &str) -> &str {
    id.trim_start_matches("sha256:").get(..12).unwrap_or(id)
}
