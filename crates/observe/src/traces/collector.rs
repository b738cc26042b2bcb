//! Calls a collector with OpenTelemetry's exporter for OTLP, and counts and logs the outcomes.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use config::settings::{Collector, Protocol, TraceSettings};
use opentelemetry::KeyValue;
use opentelemetry_otlp::tonic_types::metadata::MetadataMap;
use opentelemetry_otlp::tonic_types::transport::{Certificate, ClientTlsConfig, Identity};
use opentelemetry_otlp::{Compression, SpanExporter, WithExportConfig, WithHttpConfig, WithTonicConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkError;
use opentelemetry_sdk::trace::{SpanData, SpanExporter as _};
use tls::ClientTls;
use tokio::time::timeout;
use tracing::Dispatch;
use tracing::instrument::WithSubscriber;

use crate::traces::recorder::Counts;
use crate::traces::reports::{Report, Reports};

/// The client of a collector.
pub(super) struct Client {
    collector: Collector,
    resource: Resource,
    counts: Arc<Counts>,
    /// The first call builds it, because it needs the runtime of its thread.
    exporter: Option<SpanExporter>,
    /// Contains [`Reports`].
    reports: Dispatch,
    /// The event of the last call, unless it was a full success. Only changes are logged.
    trouble: Option<&'static str>,
}

/// Why a call failed, and whether another try can succeed.
struct Failed {
    why: String,
    is_transient: bool,
}

impl Client {
    /// `node` is the name of this node.
    pub(super) fn new(settings: TraceSettings, node: &str, counts: Arc<Counts>) -> Client {
        let resource = Resource::builder_empty()
            .with_attribute(KeyValue::new("service.version", env!("CARGO_PKG_VERSION")))
            .with_attribute(KeyValue::new("service.instance.id", node.to_owned()))
            .with_attributes(settings.resource.into_iter().map(|(name, value)| KeyValue::new(name, value)))
            .build();
        let reports = Dispatch::new(Reports::default());
        Client { collector: settings.collector, resource, counts, exporter: None, reports, trouble: None }
    }

    /// Sends spans. Returns false if the call must be repeated.
    pub(super) async fn send(&mut self, spans: &[SpanData]) -> bool {
        let count = spans.len() as u64;
        if count == 0 {
            return true;
        }
        match self.call(spans).await {
            Ok(Report { rejected, message, .. }) => {
                let rejected = rejected.min(count);
                self.counts.sent.fetch_add(count - rejected, Ordering::Relaxed);
                self.counts.dropped.fetch_add(rejected, Ordering::Relaxed);
                if rejected > 0 || !message.is_empty() {
                    self.warn("traces.rejected", &format!("the trace collector rejects {rejected} spans: {message}"));
                } else if self.trouble.take().is_some() {
                    let collector = &self.collector.url;
                    tracing::info!(event = "traces.sent", %collector, "the trace collector accepts spans again");
                }
                true
            }
            Err(Failed { why, is_transient: true }) => {
                self.warn("traces.failed", &format!("cannot send traces: {why}"));
                false
            }
            Err(Failed { why, is_transient: false }) => {
                self.counts.dropped.fetch_add(count, Ordering::Relaxed);
                self.warn("traces.refused", &format!("the trace collector refuses spans, which are dropped: {why}"));
                true
            }
        }
    }

    fn warn(&mut self, event: &'static str, text: &str) {
        if self.trouble.replace(event) != Some(event) {
            tracing::warn!(event, collector = %self.collector.url, "{text}");
        }
    }

    async fn call(&mut self, spans: &[SpanData]) -> Result<Report, Failed> {
        let transient = |why| Failed { why, is_transient: true };
        let exporter = match &mut self.exporter {
            Some(exporter) => exporter,
            absent => {
                let mut exporter = build(&self.collector).map_err(|why| transient(why.to_string()))?;
                exporter.set_resource(&self.resource);
                absent.insert(exporter)
            }
        };
        // The exporter begins its last try within the time limit, and does not limit the time for connecting.
        let longest = 2 * time_limit(&self.collector);
        let result = timeout(longest, exporter.export(spans.to_vec()).with_subscriber(self.reports.clone())).await;
        let report = self.reports.downcast_ref::<Reports>().expect("`new` has put them there").take();
        match result {
            Ok(Ok(())) => Ok(report),
            Ok(Err(OTelSdkError::InternalFailure(why))) => Err(Failed { why, is_transient: report.is_transient }),
            Ok(Err(other)) => Err(transient(other.to_string())),
            Err(_) => Err(transient(format!("no response within {} ms", longest.as_millis()))),
        }
    }
}

fn time_limit(collector: &Collector) -> Duration {
    Duration::from_millis(collector.timeout.0)
}

fn build(collector: &Collector) -> Result<SpanExporter, Box<dyn Error>> {
    match collector.protocol {
        Protocol::Grpc => over_grpc(collector),
        Protocol::Http => over_http(collector),
    }
}

fn over_grpc(collector: &Collector) -> Result<SpanExporter, Box<dyn Error>> {
    let mut builder = SpanExporter::builder()
        .with_tonic()
        .with_endpoint(&collector.url)
        .with_timeout(time_limit(collector))
        .with_metadata(MetadataMap::from_headers(collector.headers.clone()));
    if collector.is_compressed {
        builder = builder.with_compression(Compression::Gzip);
    }
    if collector.url.starts_with("https:") {
        let mut tls = match &collector.authorities {
            Some(authorities) => ClientTlsConfig::new().ca_certificate(Certificate::from_pem(&authorities.0)),
            None => ClientTlsConfig::new().with_native_roots(),
        };
        if let Some((certificate, key)) = &collector.identity {
            tls = tls.identity(Identity::from_pem(&certificate.0, &key.0));
        }
        // A name in a certificate has no brackets around an IPv6 address.
        let url: hyper::Uri = collector.url.parse()?;
        builder = builder.with_tls_config(tls.domain_name(url.host().unwrap_or_default().trim_matches(['[', ']'])));
    }
    Ok(builder.build()?)
}

fn over_http(collector: &Collector) -> Result<SpanExporter, Box<dyn Error>> {
    let tls = if collector.url.starts_with("https:") {
        let own = collector.identity.as_ref().map(|(certificate, key)| (&*certificate.0, &*key.0));
        ClientTls::to_others_with(collector.authorities.as_ref().map(|pem| &*pem.0), own)
    } else {
        ClientTls::without_authorities()
    };
    let client = outbound::builder(&tls.map_err(|why| why.to_string())?);
    let mut builder = SpanExporter::builder()
        .with_http()
        .with_protocol(opentelemetry_otlp::Protocol::HttpBinary)
        .with_endpoint(&collector.url)
        .with_timeout(time_limit(collector))
        .with_http_client(client.timeout(time_limit(collector)).default_headers(collector.headers.clone()).build()?);
    if collector.is_compressed {
        builder = builder.with_compression(Compression::Gzip);
    }
    Ok(builder.build()?)
}
