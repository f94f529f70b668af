//! The simulated network: decides whether, when and how often a message is delivered.

use featuregrid_protocol::ids::NodeId;
use serde::{Deserialize, Serialize};

use super::event_queue::SimMicros;
use crate::random::RandomStream;

/// The message classes that scenario rules can match.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MessageClass {
    /// A subscription of the feed.
    Subscribe,
    /// The reader's answer to a subscription.
    Subscribed,
    /// Rows.
    Frame,
    /// A receiver's ack or nack.
    Receipt,
    /// A control entry's report.
    Report,
    /// Liveness signal and ownership hint.
    Heartbeat,
    /// A step of a planned move.
    Move,
    /// A read passed on to another node, or its answer.
    Read,
}

/// Network-wide fault rates, per mille of messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NetFaultRates {
    /// Lost.
    pub loss: u32,
    /// Delivered twice.
    pub duplicate: u32,
    /// Delayed by up to `delay_ms`, so overtaken by later ones.
    pub reorder: u32,
    /// Longest extra delay of reordered and duplicated ones, milliseconds.
    pub delay_ms: u32,
}

/// A rule for single messages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetRule {
    /// Only from this node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<u32>,
    /// Only to this node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<u32>,
    /// Only of this class.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub class: Option<MessageClass>,
    /// Number of matching messages to skip first.
    #[serde(default)]
    pub skip: u32,
    /// Number of messages affected after those.
    pub count: u32,
    pub treat: NetRuleAction,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NetRuleAction {
    /// Never arrives.
    Drop,
    /// Delayed by this many milliseconds.
    DelayMs(u32),
    /// Delivered normally, and again after this many milliseconds.
    AgainMs(u32),
}

/// A directed cut between two nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkCut {
    pub from: NodeId,
    pub to: NodeId,
}

#[derive(Debug)]
pub struct SimNet {
    random: RandomStream,
    fault_rates: NetFaultRates,
    cuts: Vec<LinkCut>,
    rules: Vec<(usize, NetRule)>,
    sent: u64,
    lost: u64,
}

impl SimNet {
    /// A network without faults.
    #[must_use]
    pub fn new(random: RandomStream) -> Self {
        Self { random, fault_rates: NetFaultRates::default(), cuts: Vec::new(), rules: Vec::new(), sent: 0, lost: 0 }
    }

    pub fn set_fault_rates(&mut self, fault_rates: NetFaultRates) {
        self.fault_rates = fault_rates;
    }

    /// Nothing passes in this direction until [`Self::reconnect`].
    pub fn cut(&mut self, cut: LinkCut) {
        self.cuts.push(cut);
    }

    /// Undoes one [`Self::cut`].
    pub fn reconnect(&mut self, cut: LinkCut) {
        if let Some(at) = self.cuts.iter().position(|known| *known == cut) {
            self.cuts.swap_remove(at);
        }
    }

    /// Adds a rule for single messages under a name.
    pub fn add_rule(&mut self, name: usize, rule: NetRule) {
        self.rules.push((name, rule));
    }

    /// Removes the rule of this name.
    pub fn remove_rule(&mut self, name: usize) {
        self.rules.retain(|(other, _)| *other != name);
    }

    /// Ends every fault.
    pub fn heal(&mut self) {
        self.fault_rates = NetFaultRates::default();
        self.cuts.clear();
        self.rules.clear();
    }

    /// Messages (sent, lost) so far.
    #[must_use]
    pub fn counts(&self) -> (u64, u64) {
        (self.sent, self.lost)
    }

    /// The times at which a message sent at `now` arrives: none, one or two.
    pub fn route(
        &mut self,
        now: SimMicros,
        from: NodeId,
        to: NodeId,
        class: MessageClass,
    ) -> (Option<SimMicros>, Option<SimMicros>) {
        self.sent += 1;
        let usual = now + if from == to { 10 } else { self.random.between(200, 1_500) };
        if self.cuts.iter().any(|cut| cut.from == from && cut.to == to) {
            self.lost += 1;
            return (None, None);
        }
        if let Some(treat) = self.rule(from, to, class) {
            return match treat {
                NetRuleAction::Drop => {
                    self.lost += 1;
                    (None, None)
                }
                NetRuleAction::DelayMs(ms) => (Some(usual + i64::from(ms) * 1_000), None),
                NetRuleAction::AgainMs(ms) => (Some(usual), Some(usual + i64::from(ms) * 1_000)),
            };
        }
        if from == to {
            return (Some(usual), None);
        }
        if self.random.chance(self.fault_rates.loss) {
            self.lost += 1;
            return (None, None);
        }
        let longest = i64::from(self.fault_rates.delay_ms) * 1_000;
        let extra = if self.random.chance(self.fault_rates.reorder) { self.random.between(0, longest) } else { 0 };
        let again = self.random.chance(self.fault_rates.duplicate).then(|| usual + self.random.between(0, longest));
        (Some(usual + extra), again)
    }

    fn rule(&mut self, from: NodeId, to: NodeId, class: MessageClass) -> Option<NetRuleAction> {
        let (_, rule) = self.rules.iter_mut().find(|(_, rule)| {
            rule.count > 0
                && rule.from.is_none_or(|node| node == from.0)
                && rule.to.is_none_or(|node| node == to.0)
                && rule.class.is_none_or(|wanted| wanted == class)
        })?;
        if rule.skip > 0 {
            rule.skip -= 1;
            return None;
        }
        rule.count -= 1;
        Some(rule.treat)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cuts_are_one_way_and_rules_count() {
        let mut net = SimNet::new(RandomStream::new(1));
        let a = NodeId(0);
        let b = NodeId(1);
        net.cut(LinkCut { from: a, to: b });
        assert_eq!(net.route(0, a, b, MessageClass::Frame), (None, None));
        assert!(net.route(0, b, a, MessageClass::Frame).0.is_some());
        net.heal();
        net.add_rule(
            1,
            NetRule { from: None, to: Some(1), class: None, skip: 1, count: 1, treat: NetRuleAction::Drop },
        );
        let arrived: Vec<bool> = (0..3).map(|_| net.route(0, a, b, MessageClass::Read).0.is_some()).collect();
        assert_eq!(arrived, [true, false, true]);
    }
}
