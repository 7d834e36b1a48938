//! Compares the logs of generated runs with the same lines, combined in a simple way.

use std::convert::Infallible;

use tenon_engine::Kind;
use tenon_engine::event::Status;
use tenon_history::encode;
use tenon_journal::output::Stream::{self, Stderr, Stdout};

use super::*;
use crate::fixture::{chunk, event, run_id};

#[derive(Default)]
struct GeneratedRun {
    records: Vec<Vec<u8>>,
    seq: u64,
}

impl Records for GeneratedRun {
    type Error = Infallible;

    fn visit(
        &mut self,
        from: u64,
        see: &mut dyn FnMut(u64, &[u8]) -> ControlFlow<()>,
    ) -> Result<(), Infallible> {
        let from = usize::try_from(from).unwrap() - 1;
        for (at, record) in self.records.iter().enumerate().skip(from) {
            if see(at as u64 + 1, record).is_break() {
                break;
            }
        }
        Ok(())
    }

    fn damaged(&self, index: u64, what: String) -> Infallible {
        panic!("record {index}: {what}")
    }
}

impl GeneratedRun {
    fn add_event(&mut self, kind: Kind, step: &str, attempt: u32, status: Option<Status>) {
        self.seq += 1;
        let mut event = event(kind, self.seq);
        (event.step, event.attempt, event.status) = (Some(step.into()), Some(attempt), status);
        self.records.push(encode(&event));
    }

    fn add_output(&mut self, step: &str, attempt: u32, lines: &[(Stream, bool, String)]) {
        let mut log = event(Kind::StepLog, self.seq + 1);
        (log.step, log.attempt) = (Some(step.into()), Some(attempt));
        let time = log.time.0;
        let lines: Vec<_> = lines
            .iter()
            .map(|(stream, partial, text)| (time, *stream, *partial, text.as_str()))
            .collect();
        log.output = Some(chunk(&lines));
        self.seq += lines.len() as u64;
        self.records.push(encode(&log));
    }

    fn index(&mut self) -> Index {
        let mut index = Index::new(&run_id().to_string(), 1);
        assert_eq!(index.update(self, &mut || true), Ok(true));
        index
    }

    fn lines(
        &mut self,
        index: &Index,
        which: &StepSelector,
        from: u64,
        most: usize,
    ) -> Vec<(u64, String)> {
        let reach = index.step(which).unwrap().reach(index.run(), from);
        let mut lines = Vec::new();
        let mut see = |line: Line<'_>| {
            lines.push((line.number, line.text.into_owned()));
            if lines.len() == most { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        read(reach, self, from, &mut see).unwrap();
        lines
    }
}

fn of(step: &str) -> StepSelector {
    StepSelector { step: step.into(), ..StepSelector::default() }
}

/// Two steps print complete and partial lines to both streams at the same time.
#[test]
fn lines_can_be_read_from_any_number() {
    let mut run = GeneratedRun::default();
    let mut seed = 11u64;
    let mut random = |below: u64| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 33) % below
    };
    let mut want = [Vec::new(), Vec::new()];
    let mut open = [[None, None], [None, None]];
    for _ in 0..300 {
        let step = usize::try_from(random(2)).unwrap();
        let mut lines = Vec::new();
        for _ in 0..=random(200) {
            let stderr = random(3) == 0;
            // Only one of the steps prints partial lines, and only sometimes.
            let partial = step == 0 && random(150) == 0;
            let text = format!("{}", random(1_000_000));
            let unfinished: &mut Option<String> = &mut open[step][usize::from(stderr)];
            let so_far = unfinished.take().unwrap_or_default() + &text;
            if partial {
                *unfinished = Some(so_far);
            } else {
                want[step].push(so_far);
            }
            lines.push((if stderr { Stderr } else { Stdout }, partial, text));
        }
        run.add_output(["a", "b"][step], 1, &lines);
    }
    let live = run.index();
    assert_eq!(live.step(&of("a")).unwrap().total(), want[0].len() as u64);
    for step in [0, 1] {
        want[step].extend(std::mem::take(&mut open[step]).into_iter().flatten());
    }
    run.add_event(Kind::TaskEnd, "", 1, Some(Status::Succeeded));
    let index = run.index();
    for (step, want) in ["a", "b"].into_iter().zip(&want) {
        assert_eq!(index.step(&of(step)).unwrap().total(), want.len() as u64);
        assert_eq!(index.step(&of(step)).unwrap().failed, Some(false));
        for from in (1..=want.len()).step_by(97).chain([want.len(), want.len() + 1]) {
            let got = run.lines(&index, &of(step), from as u64, 3);
            let want = (from as u64..).zip(want[from - 1..].iter().take(3).cloned());
            assert_eq!(got, want.collect::<Vec<_>>(), "{step} from {from}");
        }
    }
}

#[test]
fn index_update_can_be_resumed() {
    let mut run = GeneratedRun::default();
    let mut seed = 3u32;
    for number in 0..40 {
        // The text cannot be compressed well.
        let noise = (0..60_000).map(|_| {
            seed = seed.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            char::from(b' ' + (seed >> 25) as u8 % 90)
        });
        run.add_output(
            "a",
            1,
            &[(Stdout, false, format!("{number} {}", noise.collect::<String>()))],
        );
        run.records.push(encode(&event(Kind::Debug, 1)));
    }
    let mut index = Index::new(&run_id().to_string(), 1);
    let mut stopped = 0;
    while !index.update(&mut run, &mut || false).unwrap() {
        stopped += 1;
    }
    assert!((5..40).contains(&stopped), "{stopped}");
    assert_eq!(index.step(&of("a")).unwrap().total(), 40);
    assert!(run.lines(&index, &of("a"), 17, 1)[0].1.starts_with("16 "));
}

#[test]
fn selector_defaults_to_latest_attempt_and_lists_alternatives() {
    let mut run = GeneratedRun::default();
    run.add_output("a", 1, &[(Stdout, false, "first".into())]);
    run.add_event(Kind::StepEnd, "a", 1, Some(Status::Failed));
    run.add_output("a", 2, &[(Stdout, false, "second".into()), (Stdout, true, "and".into())]);
    run.add_event(Kind::StepStart, "b", 2, None);
    let index = run.index();
    let which = of("a");
    assert_eq!(run.lines(&index, &which, 1, 9), [(1, "second".into())]);
    let first = StepSelector { attempt: 1, task: "p-run-t".into(), ..which.clone() };
    assert_eq!(run.lines(&index, &first, 1, 9), [(1, "first".into())]);
    assert_eq!(index.step(&first).unwrap().failed, Some(true));
    assert_eq!(index.step(&of("b")).unwrap().total(), 0);
    let missing = |which: StepSelector| index.step(&which).unwrap_err();
    assert_eq!(
        missing(StepSelector::default()),
        StepSelectionError::Steps(vec!["a".into(), "b".into()])
    );
    assert_eq!(missing(of("c")), StepSelectionError::Step(vec!["a".into(), "b".into()]));
    assert_eq!(missing(StepSelector { attempt: 3, ..which }), StepSelectionError::Attempt);
    let other = StepSelector { task: "x".into(), ..StepSelector::default() };
    assert_eq!(missing(other), StepSelectionError::Task(vec!["t".into()]));
}

#[test]
fn search_finds_lines_in_all_steps() {
    let mut run = GeneratedRun::default();
    let filler = |from: u32| (from..from + 900).map(|at| (Stdout, false, format!("line {at}")));
    run.add_output("a", 1, &filler(0).collect::<Vec<_>>());
    run.add_output("b", 1, &[(Stderr, true, "an Err".into()), (Stdout, false, "x".into())]);
    run.add_output("b", 1, &[(Stderr, false, "or in parts".into())]);
    run.add_output("a", 1, &filler(900).collect::<Vec<_>>());
    run.add_output("a", 1, &[(Stdout, false, "\u{1b}[31merr\u{1b}[0mor: ü error".into())]);
    run.add_output("a", 1, &[(Stdout, true, "last error".into())]);
    run.add_event(Kind::TaskLost, "", 1, None);
    let index = run.index();
    let mut find = |which: &StepSelector, pattern: Pattern, from, most: usize| {
        let mut search = Search::new(&index, which, pattern, from, 5);
        let mut hits = Vec::new();
        loop {
            let mut see = |hit: Hit| {
                let text = hit.line.text.into_owned();
                hits.push((hit.place.step, hit.line.number, text, hit.before, hit.length));
                if hits.len() == most { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            };
            match search.advance(&mut run, &mut see, &mut || false).unwrap() {
                Progress::More => {}
                progress => return (hits, progress, search.seen),
            }
        }
    };
    let hit = |step: &str, number, text: &str, before| {
        (step.to_owned(), number, text.to_owned(), before, 5)
    };
    let all =
        [hit("b", 2, "an Er", 3), hit("a", 1801, "\u{1b}[31m", 0), hit("a", 1802, "last ", 5)];
    let error = || Pattern::text("error").unwrap();
    let everything = StepSelector::default();
    assert_eq!(find(&everything, error(), 1, 9), (all.to_vec(), Progress::Whole, 1804));
    assert_eq!(find(&everything, error(), 1, 2).1, Progress::Enough);
    assert_eq!(find(&of("a"), error(), 1802, 9).0, all[2..]);
    assert_eq!(find(&everything, Pattern::text("Error").unwrap(), 1, 9).0, all[..1]);
    let numbers = find(&everything, Pattern::regex("^line 1[0-9]{3}$").unwrap(), 1, 9);
    assert_eq!((numbers.0.len(), numbers.0[0].1), (9, 1001));
    // The search pauses between the lines for a large pattern, and finds the same ones.
    let large = Pattern::regex("^line 1[0-9]{3}$|y{20000}").unwrap();
    assert_eq!(find(&everything, large, 1, 9).0, numbers.0);
    assert!(Pattern::regex("(").is_err());
    assert!(Pattern::text(&"k".repeat(1024)).is_ok());
    assert!(Pattern::text(&"[".repeat(200)).is_ok());
    assert!(Pattern::regex(r"(\w{1000}){1000}").is_err());
}

#[test]
fn index_contains_groups_and_errors() {
    let mut run = GeneratedRun::default();
    let mut lines = vec![(Stdout, false, "::group::Outer".to_owned())];
    lines.extend((0..900).map(|at| (Stdout, false, format!("line {at}"))));
    lines.push((Stdout, false, "##[group]Inner".to_owned()));
    run.add_output("a", 1, &lines);
    run.add_output("a", 1, &lines[1..900]);
    run.add_output(
        "a",
        1,
        &["##[endgroup]", "::error file=a.rs,line=1::no", "::endgroup::", "::x"]
            .map(|text| (Stderr, false, text.to_owned())),
    );
    run.add_output("a", 1, &[(Stdout, false, "::group::Open".to_owned())]);
    let index = run.index();
    let marks = &index.step(&of("a")).unwrap().marks;
    let group = |title: &str, first, last| Group { title: title.into(), first, last };
    let groups = [group("Outer", 1, 1804), group("Inner", 902, 1802), group("Open", 1806, 0)];
    assert_eq!(marks.groups, groups);
    assert_eq!(marks.errors, [ErrorLine { number: 1803, text: "no".into() }]);
    assert!(!marks.cut);
}

#[test]
fn long_lines_are_shortened_after_the_last_carriage_return() {
    let line = |text: &'static str| Line {
        number: 1,
        time_ms: 0,
        stream: Stdout,
        text: text.into(),
        more: 0,
    };
    assert_eq!(line("10%\r50%\r100%\r").shown(6).text, "100%");
    assert_eq!(line("a\rb").shown(6).text, "a\rb", "a short one is as it came");
    let cut = line("a\rbcdefgh").shown(6);
    assert_eq!((&*cut.text, cut.more), ("bcdefg", 1));
}

#[test]
fn a_long_text_is_found_in_any_letter_case() {
    let mut run = GeneratedRun::default();
    run.add_output(
        "a",
        1,
        &[(Stdout, false, "E: Cannot open [a.txt]: No such file or directory".to_owned())],
    );
    let pattern = Pattern::text("cannot open [a.txt]: no such file or directory").unwrap();
    let mut search = Search::new(&run.index(), &of("a"), pattern, 1, 100);
    let mut positions = Vec::new();
    let mut see = |hit: Hit| {
        positions.push(hit.before);
        ControlFlow::Continue(())
    };
    assert_eq!(search.advance(&mut run, &mut see, &mut || true), Ok(Progress::Whole));
    assert_eq!(positions, [3]);
}

#[test]
fn steps_share_the_memory_for_groups() {
    let text = "::group::Title".into();
    let line = Line { number: 1, time_ms: 0, stream: Stdout, text, more: 0 };
    let (mut first, mut second) = (LogMarkers::default(), LogMarkers::default());
    let mut free_bytes = 1;
    first.process_line(&line, &mut free_bytes);
    second.process_line(&line, &mut free_bytes);
    assert_eq!((first.groups.len(), first.cut), (1, false));
    assert_eq!((second.groups.len(), second.cut), (0, true));
}
