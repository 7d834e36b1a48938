//! Validates the variables in the texts of steps.
//!
//! Texts without variables are skipped. This makes the validation fast, because most texts have
//! none.

use super::field_error::{FieldError, FieldErrors};
use super::params::ParamScope;
use super::variables::{
    PARAMS, VariablePrefix, find_not_isolated, find_prohibited, find_prohibited_whole,
    find_unknown, has_references,
};
use super::{Context, Version};
use crate::k8s::{EnvVar, VolumeMount};
use crate::v1::{Step, StepActionSpec};

/// Maximum number of `steps[i]` segments in an error path. To match Tekton, the path lists the
/// failing step and all later steps.
const MAX_REPEATED_STEPS: usize = 50;

/// The field of a step or StepAction that contains a text with variables.
#[derive(Clone, Copy)]
enum TextField<'a> {
    Field(&'static str),
    Item(&'static str, usize),
    Env(&'a str),
    /// A field of a volume mount. `capitals` is the alternative spelling of the field name that
    /// Tekton uses in unknown-variable errors.
    Mount {
        index: usize,
        field: &'static str,
        capitals: &'static str,
    },
    OnError,
}

impl TextField<'_> {
    fn add_field_to(self, error: FieldError, with_capitals: bool) -> FieldErrors {
        let error = FieldErrors::from(error);
        match self {
            TextField::Field(field) => error.via_field(field),
            TextField::Item(field, index) => error.via_field_index(field, index),
            TextField::Env(name) => error.via_field_key("env", name),
            TextField::Mount { index, field, capitals } => error
                .via_field(if with_capitals { capitals } else { field })
                .via_field_index("volumeMount", index),
            TextField::OnError => error.via_field("onError"),
        }
    }

    fn is_script(self) -> bool {
        matches!(self, TextField::Field("script"))
    }

    /// Returns true if this field can reference an entire array, which expands to several items.
    fn allows_arrays(self) -> bool {
        matches!(self, TextField::Item("command" | "args", _))
    }
}

/// All texts of a step or StepAction that contain variables and must therefore be validated.
#[derive(Default)]
pub(crate) struct StepTexts<'a> {
    texts: Vec<(TextField<'a>, &'a str)>,
}

impl<'a> StepTexts<'a> {
    /// Collects all texts of a step that contain variables.
    pub(crate) fn of_step(step: &'a Step) -> Self {
        let mut texts = StepTexts::default();
        texts.push(TextField::Field("name"), &step.name);
        texts.push(TextField::Field("image"), &step.image);
        texts.push(TextField::Field("workingDir"), &step.working_dir);
        texts.push(TextField::Field("script"), &step.script);
        texts.push_lists(&step.command, &step.args, &step.env);
        for (index, mount) in step.volume_mounts.iter().enumerate() {
            let VolumeMount { name, mount_path, sub_path, .. } = mount;
            for (field, capitals, text) in [
                ("name", "name", name),
                ("mountPath", "MountPath", mount_path),
                ("subPath", "SubPath", sub_path),
            ] {
                texts.push(TextField::Mount { index, field, capitals }, text);
            }
        }
        texts.push(TextField::OnError, &step.on_error);
        texts
    }

    /// Collects all texts of a StepAction that contain variables.
    pub(crate) fn of_step_action(spec: &'a StepActionSpec) -> Self {
        let mut texts = StepTexts::default();
        texts.push(TextField::Field("image"), &spec.image);
        texts.push(TextField::Field("script"), &spec.script);
        texts.push_lists(&spec.command, &spec.args, &spec.env);
        for (index, mount) in spec.volume_mounts.iter().enumerate() {
            texts.push(TextField::Item("volumeMounts", index), &mount.name);
        }
        texts
    }

    fn push(&mut self, place: TextField<'a>, text: &'a str) {
        if has_references(text) {
            self.texts.push((place, text));
        }
    }

    fn push_lists(&mut self, command: &'a [String], args: &'a [String], env: &'a [EnvVar]) {
        for (index, text) in command.iter().enumerate() {
            self.push(TextField::Item("command", index), text);
        }
        for (index, text) in args.iter().enumerate() {
            self.push(TextField::Item("args", index), text);
        }
        for variable in env {
            self.push(TextField::Env(&variable.name), &variable.value);
        }
    }

    /// Returns an error for each unknown variable with the given prefix, such as `context.task`.
    pub(crate) fn check_known(
        &self,
        version: Version,
        prefix: VariablePrefix<'_>,
        is_known: impl Fn(&str) -> bool,
    ) -> FieldErrors {
        let mut errors = FieldErrors::default();
        for &(place, text) in &self.texts {
            let named = version == Version::V1beta1 && place.is_script();
            if let Some(error) = find_unknown(text, prefix, named, &is_known) {
                errors.also(place.add_field_to(error, true));
            }
        }
        errors
    }

    /// Returns an error for each reference to a param that is not declared in any of the scopes,
    /// and for each undeclared key of an object param.
    pub(crate) fn check_declared(
        &self,
        version: Version,
        scopes: &[&ParamScope<'_>],
    ) -> FieldErrors {
        let mut errors =
            self.check_known(version, PARAMS, |name| scopes.iter().any(|scope| scope.has(name)));
        for &(place, text) in &self.texts {
            let named = version == Version::V1beta1 && place.is_script();
            for scope in scopes {
                for error in scope.check_object_keys(text, named, false).into_merged() {
                    errors.also(place.add_field_to(error, true));
                }
            }
        }
        errors
    }

    /// Returns an error for each reference to an entire object param. Only individual keys can be
    /// used in a string.
    pub(crate) fn check_no_whole_object(&self, scopes: &[&ParamScope<'_>]) -> FieldErrors {
        self.check_each(|place, text| {
            let is_on_error = matches!(place, TextField::OnError);
            let is_object = |name: &str| scopes.iter().any(|scope| scope.has_object(name));
            if is_on_error { None } else { find_prohibited_whole(text, PARAMS, is_object) }
        })
    }

    /// Returns an error for each misplaced reference to an entire array param. Such a reference
    /// must make up a whole item of `command` or `args`.
    pub(crate) fn check_arrays(&self, scope: &ParamScope<'_>) -> FieldErrors {
        self.check_each(|place, text| match place {
            TextField::OnError => None,
            place if place.allows_arrays() => {
                find_not_isolated(text, PARAMS, |name| scope.has_array(name))
            }
            _ => find_prohibited(text, PARAMS, |name| scope.has_array(name)),
        })
    }

    fn check_each(&self, check: impl Fn(TextField<'a>, &str) -> Option<FieldError>) -> FieldErrors {
        let mut errors = FieldErrors::default();
        for &(place, text) in &self.texts {
            if let Some(error) = check(place, text) {
                errors.also(place.add_field_to(error, false));
            }
        }
        errors
    }
}

/// Collects all texts with variables, separately for each step.
pub(crate) fn collect_texts(steps: &[Step]) -> Vec<StepTexts<'_>> {
    steps.iter().map(StepTexts::of_step).collect()
}

/// Returns an error for each param that the steps use, but that is not declared.
pub(crate) fn check_usage(
    context: Context<'_>,
    steps: &[StepTexts<'_>],
    scopes: &[&ParamScope<'_>],
) -> FieldErrors {
    let mut errors = FieldErrors::default();
    for (index, step) in steps.iter().enumerate() {
        errors.also(step.check_declared(context.version, scopes).via_field_index("steps", index));
    }
    errors.also(check_steps_again(steps, |step| step.check_no_whole_object(scopes)));
    for scope in scopes {
        errors.also(scope.check_objects_have_properties());
    }
    errors
}

/// Returns an error for each array param that the steps use in a field that must be a string.
pub(crate) fn check_arrays(steps: &[StepTexts<'_>], scope: &ParamScope<'_>) -> FieldErrors {
    check_steps_again(steps, |step| step.check_arrays(scope))
}

/// Returns an error for each unknown `context.taskRun` or `context.task` variable in the steps.
pub(crate) fn check_context(context: Context<'_>, steps: &[StepTexts<'_>]) -> FieldErrors {
    let mut errors = FieldErrors::default();
    for (prefix, known) in [
        ("context.taskRun", &["name", "namespace", "uid"][..]),
        ("context.task", &["name", "retry-count"][..]),
    ] {
        for (index, step) in steps.iter().enumerate() {
            let found = step
                .check_known(context.version, VariablePrefix(prefix), |name| known.contains(&name));
            errors.also(found.via_field_index("steps", index));
        }
    }
    errors
}

/// Runs `check` on each step. To match Tekton, an error's path lists the failing step and all later
/// steps, such as `steps[1].steps[0].script`.
fn check_steps_again<'a>(
    steps: &[StepTexts<'a>],
    check: impl Fn(&StepTexts<'a>) -> FieldErrors,
) -> FieldErrors {
    let mut errors = FieldErrors::default();
    for (index, step) in steps.iter().enumerate() {
        let found = check(step);
        if found.is_empty() {
            continue;
        }
        let last = steps.len().min(index + MAX_REPEATED_STEPS);
        let places: Vec<String> =
            (index..last).rev().map(|place| format!("steps[{place}]")).collect();
        errors.also(found.via_field(&places.join(".")));
    }
    errors
}
