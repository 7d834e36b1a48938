//! Generates the list of Tenon's annotations and labels from the table that validates them.

use std::fmt::Write as _;

use tenon_tekton::annotations::{Form, GENERATED_KEYS, KEYS, Place};

use super::assert_page_is_current;

const INTRODUCTION: &str = "\
# Annotations and labels

Tenon's own features are set with keys that begin with `tenon.dev/`. Put them into `metadata.annotations`, and quote
values such as `\"true\"` and `\"1\"`:

```yaml
metadata:
  annotations: {tenon.dev/test-reports: \"reports/*.xml\"}
```

An unknown key, a key in a place where it has no effect, and a word or number that the key does not accept are errors.
`tenon validate` reports them, `kubectl apply` refuses the object, and no run starts with it.

In the tables, *Task* also means the `metadata` of a `taskSpec` and of an entry in `taskRunSpecs`. Tasks inherit the keys
of their Pipeline and their run. The [labels of agents](../pipelines/placement.md#labels), such as
`tenon.dev/backend-docker`, belong in a `nodeSelector`.

## Keys that you set

| key | applies to | value | effect |
|---|---|---|---|
";

const GENERATED: &str = "
## Keys that Tenon sets

You can submit an exported object that has these keys. An exported TaskRun may also keep the keys that it has inherited.

| keys | set on | content |
|---|---|---|
";

fn list_places(places: &[Place]) -> String {
    places.iter().map(|place| place.name()).collect::<Vec<_>>().join(", ")
}

#[test]
fn the_page_of_annotations_is_current() {
    assert!(KEYS.is_sorted_by_key(|key| key.name));
    let mut page = INTRODUCTION.to_owned();
    for key in KEYS {
        let form = match key.form {
            Form::Annotation => "",
            Form::Label => "; only as a label",
            Form::Both => "; also as a label",
        };
        let needs = key.needs.map(|name| format!("; needs `tenon.dev/{name}`")).unwrap_or_default();
        let (places, values) = (list_places(key.places), key.values.describe());
        let (name, effect, link) = (key.name, key.effect, key.page);
        let row = format!("{places}{form}{needs} | {values} | [{effect}](../{link})");
        writeln!(page, "| `tenon.dev/{name}` | {row} |").unwrap();
    }
    page.push_str(GENERATED);
    for keys in GENERATED_KEYS {
        let names: Vec<_> = keys.names.iter().map(|name| format!("`tenon.dev/{name}`")).collect();
        let (names, places) = (names.join(", "), list_places(keys.places));
        writeln!(page, "| {names} | {places} | {} |", keys.content).unwrap();
    }
    assert_page_is_current("annotations.md", &page);
}
