//! Input that grows after parsing cannot stop a coordinator.
