//! Combines small responses into one write to the connection.
//!
//! A write to a socket takes longer than the rest of a small request. Responses that are ready at
//! the same time should therefore be written together. By default, Tokio runs the task of the
//! connection directly after the first response, and would write each response separately.
//! [`WriteTurn`] delays the write until all other tasks that are ready have run.

use std::task::{Context, Poll};

/// Tracks whether a connection may write now. Connections yield to other tasks before writing, so
/// that several responses can be batched into one write.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum WriteTurn {
    /// The connection must yield to all other runnable tasks before it writes.
    #[default]
    Waiting,
    /// The connection's task has yielded and may write the next time it is polled.
    Scheduled,
    /// The connection may write until it reads again.
    Writing,
}

impl WriteTurn {
    /// Notes that the connection is reading, which makes its next write yield to other tasks again.
    /// Must be called on every read.
    pub(super) fn start_read(&mut self) {
        if *self == WriteTurn::Writing {
            *self = WriteTurn::Waiting;
        }
    }

    /// Notes the result of a write. If the socket is full, the next write does not yield again,
    /// because the task would otherwise wake itself until the client reads.
    pub(super) fn finish_write<T>(&mut self, result: Poll<T>) -> Poll<T> {
        if result.is_pending() {
            *self = WriteTurn::Scheduled;
        }
        result
    }

    /// Returns `Ready` if the connection may write. Otherwise, reschedules the connection's task
    /// behind all other runnable tasks.
    pub(super) fn poll_write_turn(&mut self, context: &mut Context<'_>) -> Poll<()> {
        match self {
            WriteTurn::Waiting => {
                *self = WriteTurn::Scheduled;
                // Tokio puts a task that wakes itself at the end of its queue.
                context.waker().wake_by_ref();
                Poll::Pending
            }
            WriteTurn::Scheduled | WriteTurn::Writing => {
                *self = WriteTurn::Writing;
                Poll::Ready(())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    #[test]
    fn the_first_write_is_delayed_until_other_tasks_have_run() {
        let mut context = Context::from_waker(Waker::noop());
        let mut turn = WriteTurn::default();
        for _ in 0..2 {
            turn.start_read();
            assert!(turn.poll_write_turn(&mut context).is_pending());
            turn.start_read();
            assert!(turn.poll_write_turn(&mut context).is_ready());
            assert!(turn.poll_write_turn(&mut context).is_ready());
        }
        // Without a read in between, the connection may continue to write.
        assert!(turn.poll_write_turn(&mut context).is_ready());
    }

    #[test]
    fn a_connection_with_a_full_socket_does_not_wake_itself() {
        let mut context = Context::from_waker(Waker::noop());
        let mut turn = WriteTurn::Writing;
        assert!(turn.finish_write(Poll::<()>::Pending).is_pending());
        turn.start_read();
        assert!(turn.poll_write_turn(&mut context).is_ready());
    }
}
