//! Limits for anonymous clients, tokens and agents.
