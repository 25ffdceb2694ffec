//! Inflates the requests of unary calls.
//!
//! A few bytes can become a thousand times as many, or be empty blocks that only cost time. So the
//! node inflates small parts, charges each to the caller, and lets other tasks run between them.
//!
//! Both the gRPC and the HTTP port use it. A caller pays twice: with processor time through its
//! [`Meter`], and with memory through its [`Permit`].

use std::io::{self, Write as _};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use carillon_api::error::{Failure, Reason};
use flate2::write::GzDecoder;
use http::Request;

use crate::admission::Admission;
use crate::admission::budget::{Charge, Permit};
use crate::admission::guard::{self, Admitted};
use crate::admission::work::Meter;

/// Size of a compressed part, in bytes. It inflates to about 512 KiB at most.
const PART_BYTES_MAX: usize = 512;
/// The processor time that a caller pays before each part. It is that of the slowest parts.
const PART_PRICE: Duration = Duration::from_millis(1);
/// The memory of a decoder, in bytes.
const DECODER_BYTES: usize = 80 << 10;

/// Inflates one request at its caller's cost.
#[derive(Default)]
pub(crate) struct Inflater {
    /// `None` for a caller whose work is not limited.
    meter: Option<Meter>,
    /// The request's share of its caller's budget of bytes, if the port's guard has given it one.
    permit: Option<Arc<Permit>>,
}

impl Inflater {
    /// Returns an inflater if this header of the request names gzip.
    pub fn of<B>(admission: &Arc<Admission>, request: &Request<B>, header: &str) -> Option<Self> {
        request
            .headers()
            .get(header)
            .filter(|name| *name == "gzip")?;

        // An invalid credential is ignored here. The call is rejected for it before its body is
        // read.
        let caller = guard::caller(&admission.security, request).ok();
        let admitted = request.extensions().get::<Admitted>();
        Some(Self {
            meter: caller.and_then(|caller| admission.meter(&caller, request.headers())),
            permit: admitted.map(|admitted| admitted.permit.clone()),
        })
    }

    /// Inflates a request.
    ///
    /// # Errors
    /// If it is not gzip, inflates to more than `bytes_max`, or exceeds a budget of the caller.
    pub async fn inflate(self, compressed: Bytes, bytes_max: usize) -> Result<Bytes, Failure> {
        // Some clients mark an empty message as compressed.
        if compressed.is_empty() {
            return Ok(compressed);
        }

        let invalid = |error: io::Error| {
            let message = format!("the request is not valid gzip: {error}");
            Failure::new(Reason::InvalidRequest, message)
        };
        let mut charge = self.permit.clone().map(Charge::new);
        let mut decoder = GzDecoder::new(Vec::new());
        for part in compressed.chunks(PART_BYTES_MAX) {
            if let Some(meter) = &self.meter {
                meter.prepay(PART_PRICE)?;
            }
            decoder.write_all(part).map_err(invalid)?;
            check_size(decoder.get_ref(), bytes_max)?;
            if let Some(charge) = &mut charge {
                charge.try_resize(DECODER_BYTES + decoder.get_ref().len())?;
            }
            tokio::task::yield_now().await;
        }

        // From here on, the inflated bytes count as a part of the request.
        drop(charge);

        // `finish` writes what the decoder still buffers, so the size needs another check.
        let inflated = decoder.finish().map_err(invalid)?;
        check_size(&inflated, bytes_max)?;
        if let Some(permit) = &self.permit {
            permit.charge_request(inflated.len())?;
        }
        Ok(inflated.into())
    }
}

fn check_size(inflated: &[u8], bytes_max: usize) -> Result<(), Failure> {
    let (max, actual) = (bytes_max as u64, inflated.len() as u64);
    if actual > max {
        return Err(Failure::argument_limit("request_bytes_max", max, actual));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::*;

    const BYTES_MAX: usize = 100_000;

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(bytes).expect("written");
        encoder.finish().expect("finished")
    }

    async fn inflate(compressed: Vec<u8>) -> Result<Bytes, Failure> {
        Inflater::default()
            .inflate(compressed.into(), BYTES_MAX)
            .await
    }

    #[tokio::test]
    async fn request_is_inflated_wherever_its_last_part_ends() {
        let noise: Vec<u8> = (0..BYTES_MAX).map(|_| rand::random()).collect();
        for bytes in (PART_BYTES_MAX - 40..PART_BYTES_MAX).chain([0, BYTES_MAX]) {
            let inflated = inflate(gzip(&noise[..bytes])).await.expect("inflated");
            assert_eq!(inflated[..], noise[..bytes]);
        }
    }

    #[tokio::test]
    async fn empty_request_needs_no_gzip_header() {
        assert!(inflate(Vec::new()).await.expect("accepted").is_empty());
    }

    #[tokio::test]
    async fn inflation_stops_soon_after_the_limit() {
        for bytes in [BYTES_MAX + 1, 2 << 20] {
            let failure = inflate(gzip(&vec![0; bytes])).await.expect_err("too large");
            let actual = failure.value("actual").expect("a size");
            assert!(actual.parse::<usize>().expect("a number") < 1 << 20);
        }
    }

    #[tokio::test]
    async fn cut_or_extended_request_is_rejected() {
        let whole = gzip(b"hello");
        for invalid in [
            whole[..whole.len() - 1].to_vec(),
            whole.repeat(2),
            b"{}".to_vec(),
        ] {
            let failure = inflate(invalid).await.expect_err("invalid");
            assert_eq!(failure.reason, Reason::InvalidRequest);
        }
    }
}
