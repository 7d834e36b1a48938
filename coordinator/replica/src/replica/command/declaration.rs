//! The items that every command must declare, and the macro that derives [`super::Command`] from
//! the list of commands.

use tenon_engine::Time;

use crate::error::Result;
use crate::replica::{ApplyEffects, Replica, Reply};

/// The state that a command changes, and the position of the command in the Raft log.
pub(in crate::replica) struct ApplyContext<'a> {
    pub replica: &'a mut Replica,
    pub index: u64,
    pub term: u64,
    /// The latest time of this command and all earlier ones.
    pub time: Time,
    pub effects: &'a mut ApplyEffects,
}

/// A command with its own file. Its struct must also have the field `time`.
pub(super) trait ReplicatedCommand {
    /// Moves deadlines and expiry times when the clock correction has moved `time` by `offset_ms`.
    fn shift_times(&mut self, offset_ms: i64);

    /// Changes the state. An error stops the coordinator, so a refusal must be a [`Reply`].
    fn apply(self, context: ApplyContext<'_>) -> Result<Reply>;
}

/// Defines `Command` and all methods that must handle every variant.
///
/// Each type in `own_file` implements [`ReplicatedCommand`]. Each variant in `inline` gets the
/// field `time`, and names the method of [`ApplyContext`] that receives its fields.
macro_rules! commands {
    (
        own_file { $($name:ident($module:ident::$type:ident) ,)* }
        inline { $(
            $(#[$doc:meta])*
            $variant:ident { $($(#[$attribute:meta])* $field:ident: $field_type:ty,)* }
                 => $method:ident,
        )* }
    ) => {
        $(
            pub use $module::*;

            impl From<$type> for Command {
                fn from(command: $type) -> Command {
                    Command::$name(command)
                }
            }
        )*


        /// A command in the replicated log, which changes the state of the cluster.
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
        pub enum Command {
            $($name($type),)*
            $($(#[$doc])* $variant { time: Time, $($(#[$attribute])* $field: $field_type,)* },)*
        }

        impl Command {
            /// Returns the time at which the command takes effect.
            pub fn time(&self) -> Time {
                match self {
                    $(Command::$name($type { time, .. }))|*
                    $(| Command::$variant { time, .. })* => *time,
                }
            }

            /// Sets the time of the command, and moves its deadlines by the same amount.
            pub(crate) fn move_to(&mut self, now: Time) {
                match self {
                    $(Command::$name(command) => {
                        command.shift_times(now.0 - command.time.0);
                        command.time = now;
                    })*
                    $(Command::$variant { time, .. })|* => *time = now,
                }
            }


            pub(super) fn apply(self, context: ApplyContext<'_>) -> crate::Result<Reply> {
                match self {
                    $(Command::$name(command) => command.apply(context),)*
                    $(Command::$variant { $($field,)* .. } => context.$method($($field),*),)*
                }
            }
        }
    };
}

pub(super) use commands;
