//! Explains why a container has ended without recording a result.

use crate::codes;
use crate::failure::Failure;

/// The exit codes after SIGHUP, SIGINT, SIGQUIT, SIGKILL and SIGTERM. Docker also reports 0 for a
/// container whose machine has lost power.
const STOPPED_EXIT_CODES: [i32; 6] = [0, 129, 130, 131, 137, 143];
/// The maximum number of characters of a container's error output in a message.
const MAX_OUTPUT_CHARS: usize = 500;

/// Returns the failure of an attempt whose `container` has ended without a result. `error_output`
/// is `None` if a command had already started in it.
///
/// The entrypoint records every result of a command, so this is never the fault of the task.
pub fn unexpected_exit(container: &str, code: Option<i32>, error_output: Option<&str>) -> Failure {
    let Some(code) = code.filter(|code| !STOPPED_EXIT_CODES.contains(code)) else {
        return Failure::stopped_from_outside(container);
    };
    let Some(output) = error_output else {
        return Failure::Infra {
            reason: codes::INFRA_STEP_STOPPED,
            message: format!(
                "the container {container} ended with exit code {code} before it had recorded \
                 the result of its command; check the logs of the machine and of its engine"
            ),
        };
    };
    let words = output.split(|c: char| c.is_whitespace() || c.is_control());
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    let output: String = words.join(" ").chars().take(MAX_OUTPUT_CHARS).collect();
    let output = if output.is_empty() { "it printed no error" } else { &output };
    Failure::Infra {
        reason: codes::INFRA_CONTAINER_START,
        message: format!("cannot start {container}: {output} (exit code {code})"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_result_is_an_infrastructure_failure_with_its_cause() {
        for (code, output, expected, text) in [
            (
                Some(255),
                Some("exec:\nnot\u{1b} permitted\n"),
                "container-start",
                "exec: not permitted",
            ),
            (Some(139), Some(""), "container-start", "no error (exit code 139)"),
            (Some(101), None, "step-stopped", "exit code 101"),
            (Some(137), Some(""), "step-stopped", "other than Tenon"),
            (None, None, "step-stopped", "other than Tenon"),
        ] {
            let Failure::Infra { reason, message } = unexpected_exit("step-a", code, output) else {
                panic!("{code:?} blames the task");
            };
            assert!(reason.ends_with(expected) && message.contains(text), "{reason}: {message}");
        }
    }
}
