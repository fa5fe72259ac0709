//! Backups and the continuous archive of a Zabra ensemble.
