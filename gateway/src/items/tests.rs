//! Example tests of items.
