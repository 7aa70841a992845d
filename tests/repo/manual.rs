//! The links and pages of the manual.
