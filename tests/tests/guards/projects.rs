//! A cloned repository cannot act on the machine without the user's consent.
