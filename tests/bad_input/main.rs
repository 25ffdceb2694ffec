//! Input that no Carillon client or node sends: invalid ids, malformed messages, garbage, and
//! connections that stop in the middle. Each gets a clear error, memory stays bounded, and other
//! clients are not affected.

mod bytes_on_ports;
mod connections;
mod hostile;
mod messages;
mod peers;
mod probe;
mod raw;
mod unknown_fields;
