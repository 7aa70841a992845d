//! As much of the standard trading protocols as it takes to print their messages and to send orders.

pub(crate) mod fix;
pub(crate) mod nasdaq;
