//! What a message needs of its broker. A plain message needs nothing, and does not wait for the broker's version.

use rocketmq_transport::{CallOptions, Excerpt, TransportError};
use tokio::time::Instant;

use super::{exchange::Exchange, state::SendState};
use crate::{
    cluster::routes::PublishBroker,
    compatibility::{Feature, UnsupportedFeature},
    message::compression::CompressionFormat,
    protocol::operation::server_version,
};

impl SendState<'_> {
    #[inline]
    pub(super) fn has_requirements(&self) -> bool {
        self.message.has_timer() || self.has_newer_codec()
    }

    /// Whether the body is compressed in another format than zlib.
    fn has_newer_codec(&self) -> bool {
        self.compressed != 0 && self.compressed != CompressionFormat::Zlib.sys_flag()
    }

    /// Checks `broker` before a request with `options`. Returns the end of the attempt if the request must not follow.
    #[cold]
    pub(super) async fn check_requirements(
        &self,
        broker: &PublishBroker,
        options: CallOptions,
    ) -> Option<Result<Exchange, TransportError>> {
        let lack = self.lack(broker, options).await.transpose()?;
        let mut clock = self.clock;
        clock.stop(Instant::now());
        Some(lack.map(|lack| Exchange::unsupported(lack, clock)))
    }

    async fn lack(
        &self,
        broker: &PublishBroker,
        options: CallOptions,
    ) -> Result<Option<UnsupportedFeature>, TransportError> {
        let client = &self.producer.client;
        let version = server_version(&client.transport, &broker.master, options).await?;
        // An older broker would deliver the message at once.
        if self.message.has_timer()
            && let Err(lack) = version.require(Feature::TIMER)
        {
            return Ok(Some(lack));
        }
        // The broker stores any body. Its consumers are likely to be of its version.
        if self.has_newer_codec()
            && let Err(reason) = version.require(Feature::CODECS)
            && client.log.is_first(Feature::CODECS, broker.name())
        {
            tracing::warn!(broker = %Excerpt::name(broker.name()), %reason, "consumers may lose compressed messages");
        }
        Ok(None)
    }
}
