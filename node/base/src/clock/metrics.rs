//! Metrics of the node's wall clock.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Unit;

use super::ClockState;

/// Reports the state of the wall clock at each scrape.
#[derive(Debug)]
pub(super) struct ClockMetrics;

impl Collector for ClockMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> std::fmt::Result {
        let (state, offset_ms) = (super::state(), super::offset_ms());
        let is_warning = !matches!(state, ClockState::Unknown | ClockState::Synchronized);
        for (name, help, unit, value) in [
            (
                "clock_offset",
                "Difference between the wall clock and the cluster time, in seconds; positive if the wall clock is ahead",
                Some(&Unit::Seconds),
                offset_ms as f64 / 1e3,
            ),
            (
                "clock_warning",
                "1 while the offset exceeds clock.offset_warning or no majority of the clocks agrees, else 0",
                None,
                f64::from(u8::from(is_warning)),
            ),
            (
                "clock_skewed",
                "1 while the offset exceeds clock.offset_max, else 0",
                None,
                f64::from(u8::from(state == ClockState::Skewed)),
            ),
        ] {
            let gauge = ConstGauge::new(value);
            gauge.encode(encoder.encode_descriptor(name, help, unit, gauge.metric_type())?)?;
        }
        Ok(())
    }
}
