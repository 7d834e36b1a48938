//! The names and numbers of signals on Linux.

/// The names and numbers of all signals, except real-time signals.
const SIGNALS: [(&str, i32); 31] = [
    ("SIGHUP", 1),
    ("SIGINT", 2),
    ("SIGQUIT", 3),
    ("SIGILL", 4),
    ("SIGTRAP", 5),
    ("SIGABRT", 6),
    ("SIGBUS", 7),
    ("SIGFPE", 8),
    ("SIGKILL", 9),
    ("SIGUSR1", 10),
    ("SIGSEGV", 11),
    ("SIGUSR2", 12),
    ("SIGPIPE", 13),
    ("SIGALRM", 14),
    ("SIGTERM", 15),
    ("SIGSTKFLT", 16),
    ("SIGCHLD", 17),
    ("SIGCONT", 18),
    ("SIGSTOP", 19),
    ("SIGTSTP", 20),
    ("SIGTTIN", 21),
    ("SIGTTOU", 22),
    ("SIGURG", 23),
    ("SIGXCPU", 24),
    ("SIGXFSZ", 25),
    ("SIGVTALRM", 26),
    ("SIGPROF", 27),
    ("SIGWINCH", 28),
    ("SIGIO", 29),
    ("SIGPWR", 30),
    ("SIGSYS", 31),
];

/// The number of the first real-time signal, as used by container engines. Some C libraries reserve
/// the lowest ones and start at a higher number.
const RTMIN: i32 = 34;
/// The number of the last real-time signal, as used by container engines.
const RTMAX: i32 = 64;

/// Returns a description of a signal for messages, such as `signal 11 (SIGSEGV)`.
#[must_use]
pub fn describe(number: i32) -> String {
    match SIGNALS.iter().find(|(_, known)| *known == number) {
        Some((name, _)) => format!("signal {number} ({name})"),
        None => format!("signal {number}"),
    }
}

/// Parses the signal that an image specifies for stopping its containers: a number, or a name such
/// as `SIGQUIT`, `quit` or `SIGRTMIN+3`. Returns `None` for unknown signals.
#[must_use]
pub fn parse(text: &str) -> Option<i32> {
    let text = text.trim().to_ascii_uppercase();
    if let Ok(number) = text.parse() {
        return (1..=RTMAX).contains(&number).then_some(number);
    }
    let name = text.strip_prefix("SIG").unwrap_or(&text);
    if let Some((_, number)) = SIGNALS.iter().find(|(known, _)| known[3..] == *name) {
        return Some(*number);
    }
    let offset = |rest: &str| if rest.is_empty() { Some(0) } else { rest.parse::<i32>().ok() };
    let number = match (name.strip_prefix("RTMIN"), name.strip_prefix("RTMAX")) {
        (Some(rest), _) => RTMIN + offset(rest)?,
        (_, Some(rest)) => RTMAX + offset(rest)?,
        _ => return None,
    };
    (RTMIN..=RTMAX).contains(&number).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stop_signals_of_images_are_parsed() {
        for (text, number) in [
            ("SIGQUIT", Some(3)),
            ("int", Some(2)),
            ("SIGWINCH", Some(28)),
            ("15", Some(15)),
            ("SIGRTMIN+3", Some(37)),
            ("RTMAX-1", Some(63)),
            ("SIGRTMIN+99", None),
            ("0", None),
            ("SIGNOTHING", None),
            ("", None),
        ] {
            assert_eq!(parse(text), number, "{text}");
        }
    }

    #[test]
    fn signals_are_described_by_number_and_name() {
        assert_eq!(describe(libc::SIGSEGV), "signal 11 (SIGSEGV)");
        assert_eq!(describe(40), "signal 40");
    }
}
