//! Tables of Prometheus metrics, for the node and the operator.
//!
//! The module that counts declares its metrics with [`metrics!`], one row each. A name includes its
//! unit. The registry adds its prefix, and the encoder adds `_total` to the name of a counter.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

pub use prometheus_client::encoding::text::encode;
use prometheus_client::encoding::{EncodeMetric, MetricEncoder};
pub use prometheus_client::metrics::counter::Counter;
pub use prometheus_client::metrics::gauge::Gauge;
pub use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::metrics::{MetricType, TypedMetric, family};
pub use prometheus_client::registry::Registry;
use prometheus_client::registry::{Metric, Unit};

/// Declares a struct of metrics, and its function `register`. Clones share their values.
///
/// A row is `field: Type = ("name", "help");`. A third value is the argument of the type's `new`:
/// the labels of a [`Family`], the buckets of a [`Histogram`], or the function of a
/// [`ComputedGauge`].
///
/// The block `unregistered` adds other fields, whose values may use the metrics. Use it for a series
/// that must exist from the start, or that is counted for each message.
#[macro_export]
macro_rules! metrics {
    (@new $type:ty) => { <$type>::default() };
    (@new $type:ty, $argument:expr) => { <$type>::new($argument) };
    (
        $(#[$doc:meta])*
        $table_vis:vis struct $table:ident {
            $($vis:vis $field:ident: $type:ty = ($name:literal, $help:literal $(, $argument:expr)?);)+
        }
        $(unregistered { $($other_vis:vis $other:ident: $other_type:ty = $value:expr;)+ })?
    ) => {
        $(#[$doc])*
        #[derive(Debug, Clone)]
        $table_vis struct $table {
            $(#[doc = $help] $vis $field: $type,)+
            $($($other_vis $other: $other_type,)+)?
        }

        impl Default for $table {
            fn default() -> Self {
                $(let $field = $crate::metrics!(@new $type $(, $argument)?);)+
                // The other fields come first, because their values may borrow the metrics.
                Self { $($($other: $value,)+)? $($field,)+ }
            }
        }

        impl $table {
            /// Creates the metrics, and adds them to a registry.
            pub fn register(registry: &mut $crate::Registry) -> Self {
                let table = Self::default();
                table.add_to(registry);
                table
            }

            /// Adds the metrics to a registry.
            pub fn add_to(&self, registry: &mut $crate::Registry) {
                $($crate::register(registry, ($name, $help), self.$field.clone());)+
            }
        }
    };
}

/// Adds one metric to a registry, with the unit at the end of its name.
/// The library appends a unit to the name itself, so it gets the name without it.
pub fn register(registry: &mut Registry, (name, help): (&str, &str), metric: impl Metric) {
    match name.rsplit_once('_') {
        Some((stem, "seconds")) => registry.register_with_unit(stem, help, Unit::Seconds, metric),
        Some((stem, "bytes")) => registry.register_with_unit(stem, help, Unit::Bytes, metric),
        _ => registry.register(name, help, metric),
    }
}

/// The name and the value of a label.
type Label = (&'static str, Cow<'static, str>);

/// A metric with `N` labels. It is exported once it has a series.
#[derive(Debug, Clone)]
pub struct Family<M, const N: usize = 1> {
    names: [&'static str; N],
    series: family::Family<[Label; N], M>,
}

impl<M: Clone + Default, const N: usize> Family<M, N> {
    /// Creates a metric whose labels have these names.
    pub fn new(names: [&'static str; N]) -> Self {
        let series = family::Family::default();
        Self { names, series }
    }

    /// Returns the series whose labels have these values, and creates it if necessary.
    /// The result shares its value with the series. Each call costs a lock and a lookup.
    pub fn with(&self, values: [impl Into<Cow<'static, str>>; N]) -> M {
        self.series.get_or_create_owned(&self.labels(values))
    }

    /// Removes one series.
    pub fn remove(&self, values: [String; N]) {
        self.series.remove(&self.labels(values));
    }

    /// Removes all series.
    pub fn clear(&self) {
        self.series.clear();
    }

    fn labels(&self, values: [impl Into<Cow<'static, str>>; N]) -> [Label; N] {
        let mut names = self.names.into_iter();
        values.map(|value| (names.next().unwrap_or_default(), value.into()))
    }
}

impl<M: EncodeMetric + TypedMetric, const N: usize> EncodeMetric for Family<M, N> {
    fn encode(&self, encoder: MetricEncoder<'_>) -> fmt::Result {
        self.series.encode(encoder)
    }

    fn metric_type(&self) -> MetricType {
        M::TYPE
    }

    fn is_empty(&self) -> bool {
        EncodeMetric::is_empty(&self.series)
    }
}

/// A gauge whose value is computed for each scrape.
#[derive(Clone)]
pub struct ComputedGauge(Arc<dyn Fn() -> f64 + Send + Sync>);

impl ComputedGauge {
    /// Creates a gauge that calls this function.
    pub fn new(compute: impl Fn() -> f64 + Send + Sync + 'static) -> Self {
        Self(Arc::new(compute))
    }
}

impl fmt::Debug for ComputedGauge {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0().fmt(formatter)
    }
}

impl EncodeMetric for ComputedGauge {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        encoder.encode_gauge(&self.0())
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Gauge
    }
}
