//! The two sets of rules that the engine knows.
//!
//! During an upgrade, coordinators of two releases apply the same commands, and must get the same
//! state. A run therefore keeps the rules with which it was submitted. After a release, delete all
//! code for [`Rules::Previous`]. Runs with even older rules end when the state is migrated.

/// The version of this release's rules and commands. Increment it for the first change of a rule or
/// of a replicated command after a release.
pub const GENERATION: u32 = 18;
/// The generation of the previous release.
pub const PREVIOUS_GENERATION: u32 = 17;

/// The rules that a run follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rules {
    /// The rules of [`PREVIOUS_GENERATION`].
    Previous,
    /// The rules of [`GENERATION`].
    Current,
}

impl Rules {
    pub(crate) fn of_generation(generation: Option<u32>) -> Rules {
        if generation >= Some(GENERATION) { Rules::Current } else { Rules::Previous }
    }

    /// Returns the number under which these rules are stored.
    pub fn generation(self) -> u32 {
        match self {
            Rules::Previous => PREVIOUS_GENERATION,
            Rules::Current => GENERATION,
        }
    }
}
