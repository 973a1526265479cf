//! Refuses to read beside members of the group that would wait for this command, or lose messages to it.

use rocketmq_client::{
    Client,
    cli_bridge::{Visitor, member_conflict},
};

use super::{
    args::{AckArg, ConsumeArgs, ModeArg},
    settings::filter,
};
use crate::error::CommandError;

/// Must run before the consumer is built, since the other members can see it from then on.
pub(super) async fn check(client: &Client, args: &ConsumeArgs) -> Result<(), CommandError> {
    let visitor = match args.mode {
        _ if args.ignore_other_members => return Ok(()),
        // A read-only consumer affects no member.
        ModeArg::Pull if args.ack == AckArg::None => return Ok(()),
        ModeArg::Pull => Visitor::Pull,
        ModeArg::Pop => Visitor::Pop,
        ModeArg::Group if args.broadcast.is_some() => Visitor::BroadcastingMember,
        ModeArg::Group => Visitor::Member,
    };
    for topic in &args.topics {
        if let Some(conflict) = member_conflict(client, &args.group, topic, &filter(args), visitor).await {
            return Err(CommandError::usage(format_args!("{conflict}. {ADVICE}")));
        }
    }
    Ok(())
}

const ADVICE: &str = "Use the filter and the mode of the group's members, or another group. To look without \
                      consuming, pass --mode pull --ack none";
