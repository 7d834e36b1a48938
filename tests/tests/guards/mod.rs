//! Tests that steps, cloned repositories and other teams only affect what they are allowed to.

mod budgets;
mod cached_files;
mod host_steps;
mod isolation;
mod other_users;
mod parsers;
mod project_inputs;
mod projects;
mod run_names;
mod step_files;
mod step_limits;
mod terminal_text;
