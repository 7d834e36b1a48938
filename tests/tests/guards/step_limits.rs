//! Limits and security settings of steps are enforced, or reported.
