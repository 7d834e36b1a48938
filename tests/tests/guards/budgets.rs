//! Input that grows after parsing is refused, or fails only its own run.
