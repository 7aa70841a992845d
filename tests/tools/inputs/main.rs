//! Input files and pipes, as the programs read them.
