//! Text from users cannot control the terminal.
