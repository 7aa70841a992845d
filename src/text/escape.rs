//! Escapes outside text for terminals and spreadsheets.
