//! The rows of a matrix that do not run again in a rerun. Each has a `task-skip` event instead of a
//! TaskRun, and its earlier results count for the task.

use tenon_tekton::rejection::Rejection;

use super::TaskPosition;
use super::children::ChildTemplate;
use crate::event::{Kind, Status};
use crate::event_buffer::EventBuffer;
use crate::rerun::{KEPT_MESSAGE_PREFIX, KeptTaskRun};
use crate::run::Run;
use crate::{Time, codes};

impl Run {
    /// Keeps the row `position` of the task `index` if the rerun does not repeat it. Returns whether
    /// the row is kept.
    pub(super) fn keep_row(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        (index, position): (usize, usize),
        start: &ChildTemplate,
    ) -> Result<bool, Rejection> {
        let Some(row) = self.find_kept_row(index, position, start.names.len()) else {
            return Ok(false);
        };
        let (Some(pipeline), Some(source)) = (&self.pipeline, &row.source) else {
            return Ok(false);
        };
        let (task, name) = (&pipeline.tasks[index].task.name, &start.names[position]);
        let mut event = self.header.event(Kind::TaskSkip, now);
        event.task = Some(task.clone());
        event.task_run = Some(name.clone());
        event.span_id = Some(self.id().task_span_id(name));
        event.matrix = start.matrix_cell(task, position);
        event.status = Some(Status::Skipped);
        event.reason = Some(codes::RERUN_KEPT.to_owned());
        event.message = Some(format!("{KEPT_MESSAGE_PREFIX}{}", source.run));
        self.add_position(index, &mut event);
        self.materials.budget.charge(&event.matrix)?;
        TaskPosition::charge(self.position_of(index).as_ref(), &self.materials.budget)?;
        let row = KeptTaskRun { name: name.clone(), ..row.clone() };
        log.push(&mut self.header, event);
        if let Some(pipeline) = &mut self.pipeline {
            pipeline.tasks[index].kept_rows.push(row);
        }
        Ok(true)
    }

    /// Returns a row that the rerun keeps. `count` is the number of combinations of the task.
    fn find_kept_row(&self, index: usize, position: usize, count: usize) -> Option<&KeptTaskRun> {
        let rerun = self.materials.rerun.as_ref()?;
        let pipeline = self.pipeline.as_ref()?;
        let rows = rerun.rows.get(&pipeline.dag().get(index)?.task.name)?;
        // A task only ends when its last child ends, so at least one row must run.
        let applies = self.level == 0 && rows.len() == count && rows.iter().any(Option::is_none);
        rows.get(position)?.as_ref().filter(|_| applies)
    }
}
