//! The flags `--lines`, `--around` and `--search` of `tenon logs`, which select log lines by number
//! or text.

use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_proto::control::v1::{
    LogHit, LogLine, LogPlace, ReadLogRequest, Run, SearchLogsRequest, SearchLogsResponse,
};
use tenon_reporter::pretty::{Paint, TerminalText, remove_control_characters, task_paint};

use crate::args::{EventsOutput, LogsArgs};
use crate::run_source::RunSource;

/// The number of log lines that one request fetches.
const PAGE_SIZE: u32 = 5000;
/// The number of log lines that `--around` prints, including the selected one.
const CONTEXT_LINES: u32 = 21;

/// Returns whether the user has selected log lines by their number or text.
pub fn selects_lines(args: &LogsArgs) -> bool {
    args.lines.is_some() || args.around.is_some() || args.search.is_some()
}

pub fn print_lines(runs: &dyn RunSource, run: &Run, args: &LogsArgs) -> Result<Exit, Failure> {
    match &args.search {
        Some(text) => print_matches(runs, run, args, text),
        None => print_range(runs, run, args),
    }
}

fn print_range(runs: &dyn RunSource, run: &Run, args: &LogsArgs) -> Result<Exit, Failure> {
    let mut request = ReadLogRequest {
        run: run.id.clone(),
        task: args.task.clone().unwrap_or_default(),
        step: args.step.clone().unwrap_or_default(),
        attempt: args.attempt.unwrap_or_default(),
        width: 1 << 20,
        ..ReadLogRequest::default()
    };
    let range = args.lines.unwrap_or_default();
    match args.around {
        Some(line) => (request.around, request.lines) = (line, CONTEXT_LINES),
        None => (request.from, request.lines) = (range.first, PAGE_SIZE),
    }
    let mut shown = false;
    loop {
        let mut page = runs.read_log(request.clone())?;
        page.lines.retain(|line| args.around.is_some() || line.number <= range.last);
        let Some(last) = page.lines.last().map(|line| line.number) else {
            if !shown {
                terminal::note(&format!("the step has {} lines", page.total));
            }
            return Ok(Exit::Success);
        };
        shown = true;
        let digits = last.to_string().len();
        let is_open = print_page(args, &page.lines, None, digits)?;
        // If the step is restarted on another agent meanwhile, the next page must still come from
        // the same placement.
        let place = page.place.unwrap_or_default();
        (request.attempt, request.placement) = (place.attempt, place.placement);
        request.from = last + 1;
        if !is_open || args.around.is_some() || last >= range.last {
            return Ok(Exit::Success);
        }
    }
}

fn print_matches(
    runs: &dyn RunSource,
    run: &Run,
    args: &LogsArgs,
    text: &str,
) -> Result<Exit, Failure> {
    let request = SearchLogsRequest {
        run: run.id.clone(),
        task: args.task.clone().unwrap_or_default(),
        step: args.step.clone().unwrap_or_default(),
        attempt: args.attempt.unwrap_or_default(),
        q: text.to_owned(),
        regex: args.regex,
        limit: u32::MAX,
        ..SearchLogsRequest::default()
    };
    let mut failure = None;
    let mut see = |found: SearchLogsResponse| {
        if let Some(end) = found.end {
            match &*end.reason {
                "" if end.hits == 0 => terminal::note(&format!("no match in {} lines", end.lines)),
                "" => {}
                _ => terminal::note(
                    "the search timed out before the end of the log: limit it with --task and --step",
                ),
            }
            return true;
        }
        let LogHit { place, line, .. } = found.hit.unwrap_or_default();
        match print_page(args, &[line.unwrap_or_default()], place.as_ref(), 0) {
            Ok(goes_on) => goes_on,
            Err(error) => {
                failure = Some(error);
                false
            }
        }
    };
    runs.search_logs(request, &mut see)?;
    failure.map_or(Ok(Exit::Success), Err)
}

/// Prints log lines with their numbers. For search results, also prints the task and the step.
/// Returns false if the reader has closed the pipe.
fn print_page(
    args: &LogsArgs,
    lines: &[LogLine],
    place: Option<&LogPlace>,
    digits: usize,
) -> Result<bool, Failure> {
    if args.output == EventsOutput::Json {
        let to_json = |line| match place {
            Some(place) => {
                serde_json::to_string(&serde_json::json!({"place": place, "line": line}))
            }
            None => serde_json::to_string(line),
        };
        let json = lines.iter().map(|line| Ok(to_json(line)? + "\n"));
        let json: serde_json::Result<String> = json.collect();
        return terminal::print_data(&json.map_err(|error| Failure::new(Exit::Internal, error))?);
    }
    let style = terminal::stdout_style();
    let mut out = TerminalText::new(style);
    for line in lines {
        if args.timestamps {
            out.push_str(&(style.paint(Paint::DIM, &line.time) + " "));
        }
        if let Some(LogPlace { task, step, attempt, .. }) = place {
            let attempt = if *attempt > 1 { format!(", attempt {attempt}") } else { String::new() };
            let prefix = format!("[{task} : {step}{attempt}]");
            out.push_str(&(style.paint(task_paint(task), &prefix) + " "));
        }
        out.push_str(&(style.paint(Paint::DIM, &format!("{:>digits$}", line.number)) + "  "));
        let text = remove_control_characters(&line.text, style.has_color());
        let more = match line.more {
            0 => String::new(),
            more => style.paint(Paint::DIM, &format!(" … {more} more characters")),
        };
        out.push_log_line(&format!("{text}{more}"));
    }
    terminal::print_text(&out)
}
