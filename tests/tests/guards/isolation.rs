//! Steps are isolated from their machine, and from the images of other teams.
