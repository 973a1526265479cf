//! The clients: one module per kind, each written as an application would write it.

mod consumer;
mod ours;
mod ping_pong;
mod pipe;
mod producer;
mod raw;
mod raw_consumer;
mod raw_full;
mod raw_producer;
mod rmq;
mod small_sends;
mod tls;

use clap::ValueEnum;
use rocketmq_bench_client::{LoadCaller, closed_loop};
use tokio::runtime::Builder;

use self::{ping_pong::PingPong, raw_consumer::RawConsumer, raw_producer::RawProducer};
use crate::{ClientOptions, CounterProbe, Measurement, Result, open_loop, pending};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Kind {
    /// Patches the opaque into prepared bytes, writes in batches, and maps each opaque to a oneshot channel.
    Raw,
    /// Like `raw`, but encodes the header, parses that of the response, and sets a timer for each request.
    RawFull,
    /// One task that writes and then reads. Only for one request in flight.
    PingPong,
    /// `rocketmq_transport::Transport`.
    Ours,
    /// `raw` over TLS.
    RawTls,
    /// `ours` over TLS.
    OursTls,
    /// A new connection over TLS for each request.
    Connect,
    /// The same, with the session of an earlier connection.
    Resume,
    /// `rocketmq_client::Producer`.
    Producer,
    /// The same with `auto_batch`.
    BatchingProducer,
    /// The same with `submit` and 1,000 sharding keys. Messages are in flight from their submission on.
    OrderedProducer,
    /// The same with `submit` and no keys.
    SubmittingProducer,
    /// The same with bodies of JSON, which are compressed with zlib.
    CompressingProducer,
    /// The same with a transaction for each message, which is committed at once.
    Transactions,
    /// Like `raw`, but sends messages with unique keys to a broker, and reads the fields of the response.
    RawProducer,
    /// `rocketmq_client::PopConsumer`.
    #[value(alias = "consumer")]
    PopConsumer,
    /// `rocketmq_client::PullConsumer`.
    PullConsumer,
    /// `rocketmq_client::GroupConsumer`.
    GroupConsumer,
    /// The same with one pull per queue in flight.
    GroupOnePull,
    /// `GroupConsumer::run_batches`, with up to 32 messages in a call.
    GroupBatches,
    /// The handlers of those consumers, each called again as soon as it ends, without a consumer.
    HandlersAlone,
    /// Small sends at a steady rate, while a `GroupConsumer` of the same client reads a backlog.
    SharedClient,
    /// The same with a second client for the sends.
    OwnClient,
    /// Pulls messages from a broker and reads nothing but the next offset.
    RawConsumer,
    /// The command line `rmq produce`, which must be in the folder of this program.
    Rmq,
    /// `rmq consume --mode group`.
    RmqGroup,
    /// `rmq consume --mode pull`.
    RmqPull,
    /// `rmq consume --mode pop`.
    RmqPop,
}

/// A caller that shares its connection with its clones.
pub(crate) trait Multiplexed: LoadCaller + Clone + Sync {
    /// The same caller with requests that never get a response.
    fn without_response(self) -> Self;
}

/// Measures one client and prints its measurement.
pub(crate) fn run(kind: Kind, options: &ClientOptions, probe: Option<CounterProbe>) -> Result<()> {
    // The multi-threaded runtime, also for one worker, so that the main thread takes no part in the work.
    let runtime = Builder::new_multi_thread().worker_threads(options.load.workers).enable_all().build()?;
    let measurement = runtime.block_on(measure(kind, options, probe))?;
    println!("{}", serde_json::to_string(&measurement)?);
    Ok(())
}

async fn measure(kind: Kind, options: &ClientOptions, probe: Option<CounterProbe>) -> Result<Measurement> {
    let in_flight = options.load.in_flight;
    match kind {
        Kind::Raw => multiplexed(options, probe, raw::Raw::connect(options).await?).await,
        Kind::RawFull => multiplexed(options, probe, raw_full::RawFull::connect(options).await?).await,
        Kind::Ours => multiplexed(options, probe, ours::Ours::new(options, probe.is_some())?).await,
        Kind::RawTls => {
            multiplexed(options, probe, raw::Raw::connect_encrypted(&tls::encrypted(options)?).await?).await
        }
        Kind::OursTls => {
            let (options, connector) = (tls::encrypted(options)?, tls::connector()?);
            multiplexed(&options, probe, ours::Ours::with(&options, Some(connector))?).await
        }
        Kind::Connect => closed_loop(options, probe, vec![tls::Reconnecting::new(options, None)?]).await,
        Kind::Resume => {
            closed_loop(options, probe, vec![tls::Reconnecting::new(options, Some(tls::connector()?))?]).await
        }
        Kind::PingPong => closed_loop(options, probe, vec![PingPong::connect(options).await?]).await,
        Kind::Producer | Kind::BatchingProducer | Kind::CompressingProducer => {
            let producer = producer::OurProducer::new(options, kind)?;
            closed_loop(options, probe, vec![producer; in_flight]).await
        }
        Kind::OrderedProducer | Kind::SubmittingProducer => {
            closed_loop(options, probe, vec![producer::Submitting::new(options, kind)?]).await
        }
        Kind::Transactions => {
            closed_loop(options, probe, vec![producer::Committing::new(options)?; in_flight]).await
        }
        Kind::RawProducer => closed_loop(options, probe, RawProducer::connect(options).await?).await,
        Kind::PopConsumer
        | Kind::PullConsumer
        | Kind::GroupConsumer
        | Kind::GroupOnePull
        | Kind::GroupBatches => consumer::run(kind, options).await,
        Kind::HandlersAlone => {
            closed_loop(options, probe, vec![consumer::Work::of(options); in_flight]).await
        }
        Kind::SharedClient | Kind::OwnClient => small_sends::run(kind, options).await,
        Kind::RawConsumer => closed_loop(options, probe, RawConsumer::connect(options).await?).await,
        Kind::Rmq => rmq::produce(options),
        Kind::RmqGroup => rmq::consume(options, "group"),
        Kind::RmqPull => rmq::consume(options, "pull"),
        Kind::RmqPop => rmq::consume(options, "pop"),
    }
}

/// Measures clones of `callers`, of which there is one for each connection.
async fn multiplexed<C: Multiplexed>(
    options: &ClientOptions,
    probe: Option<CounterProbe>,
    callers: Vec<C>,
) -> Result<Measurement> {
    if let Some(rate) = options.rate {
        return open_loop::run(options, rate, callers).await;
    }
    let heap_per_pending = pending::add(callers[0].clone(), options.pending, probe).await?;
    let callers = callers.iter().cycle().take(options.load.in_flight).cloned().collect();
    Ok(Measurement { heap_per_pending, ..closed_loop(options, probe, callers).await? })
}
