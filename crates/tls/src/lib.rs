//! TLS connections and certificates. Only this crate depends on rustls. Other crates pass PEM and receive streams.
//!
//! codeq's own servers use TLS 1.3, and members trust only the configured certificate authorities. Other connections
//! trust the system's authorities by default ([`ClientTls::to_others`]).
//! The URL of a database chooses its own [`Verification`].
//!
//! A configuration can be replaced at any time. Open connections keep the configuration with which they were made.
//!
//! The extended key usage of a certificate determines where it is valid:
//!
//! | certificate | extended key usage | valid on |
//! |---|---|---|
//! | member | server and client | the peer port, in both directions |
//! | server | server | the client port, as the server's certificate |
//! | client | client | the client port, if the server requires client certificates |

mod certificates;
mod clients;
mod databases;
mod issue;
mod peers;
mod self_signed;

pub use certificates::{Facts, Fingerprint, Unusable};
pub use clients::{ClientTls, ServerTls};
pub use databases::Verification;
pub use issue::{Authority, Issued, Usage, Validity};
pub use peers::{PeerPem, PeerTls};
pub use rustls::Error;
pub use tokio_rustls::TlsStream;
