//! Applies commands to the state.

use super::derive_events::director_drain_event;
use super::event_log::AffectedPools;
use super::{IMPLIED_VERSION, State};
use crate::command::{AuditRecord, Command, Outcome, Rejection, RemovalDrain};
use crate::model::Pool;
use crate::pki::ca_rotation::Effect;

impl State {
    /// Applies a committed entry that has no timestamp. Total and deterministic: depends only on the state and the
    /// command.
    ///
    /// # Panics
    ///
    /// If `index` is not greater than the last applied index. The log is then corrupt, and continuing would make nodes
    /// diverge. Gaps are allowed, because entries without a command are not applied here.
    pub fn apply(&mut self, index: u64, command: Command) -> Outcome {
        self.apply_at(index, 0, command)
    }

    /// Applies a committed entry that was proposed at `unix_ms` by the leader's wall clock. The timestamp only dates
    /// events.
    ///
    /// # Panics
    ///
    /// If `index` is not greater than the last applied index.
    pub fn apply_at(&mut self, index: u64, unix_ms: u64, command: Command) -> Outcome {
        self.skip(index);
        self.record_drain_or_override(&command, None);
        self.apply_locally(unix_ms, command)
    }

    /// Applies a command that is not in the log. The result is one node's view, and must never be stored or replicated.
    pub fn apply_locally(&mut self, unix_ms: u64, command: Command) -> Outcome {
        let (had_events, affected_pools) =
            (self.rules().records_events, AffectedPools::for_command(&command));
        let revision = self.revision();
        let outcome = self.execute_command(command, unix_ms);
        if self.rules().adapts_to_all_members {
            self.adapt_policy_to_members();
        }
        if self.revision() != revision {
            self.routes.retain_routed_groups(self.history.document());
        }
        self.update_strict_rollout();
        self.update_pool_quorums(&affected_pools);
        self.commit_entry_events(
            if had_events { affected_pools } else { AffectedPools::All },
            unix_ms,
        );
        outcome
    }

    /// Appends the current entry's events to the event log, or discards them if the cluster version has none.
    pub(super) fn commit_entry_events(&mut self, affected_pools: AffectedPools, unix_ms: u64) {
        let mut events = std::mem::take(&mut self.events);
        if self.rules().records_events {
            let pool_weights =
                |pool: &Pool| (self.available_weight(pool), self.required_weight(pool));
            events.commit_entry_events(
                self.document(),
                &affected_pools,
                unix_ms,
                self.rules().keeps_older_events,
                pool_weights,
            );
        } else {
            events.discard_staged();
        }
        self.events = events;
    }

    pub(super) fn execute_command(&mut self, command: Command, unix_ms: u64) -> Outcome {
        self.try_execute_command(command, unix_ms).unwrap_or_else(Outcome::Rejected)
    }

    fn try_execute_command(
        &mut self,
        command: Command,
        unix_ms: u64,
    ) -> Result<Outcome, Rejection> {
        match command {
            Command::Audited { record: act, command } => {
                return Ok(self.execute_audited(act, command.map(|command| *command), unix_ms));
            }
            Command::AddOperator { operator, unix_ms } => {
                if !self.operators.add(operator, unix_ms) {
                    return Err(Rejection::TooManyOperators);
                }
            }
            Command::RevokeOperator { which } => {
                if !self.operators.revoke(&which) {
                    return Err(Rejection::UnknownOperator { which });
                }
            }
            Command::Apply(apply) => {
                return self.apply_and_confirm_pending(apply.author.clone(), |state| {
                    state.replace_document(apply, RemovalDrain::Cut)
                });
            }
            Command::Amend(amend) => {
                return self.apply_and_confirm_pending(amend.author.clone(), |state| {
                    state.apply_document_delta(amend)
                });
            }
            Command::ApplyPending(change) => return self.apply_tentative_change(change, unix_ms),
            Command::Confirmation { revision, update } => {
                return self.update_pending_change(revision, update, unix_ms);
            }
            Command::Admit(candidate) => {
                return Ok(Outcome::Admitted { id: self.admit_member(candidate, false) });
            }
            Command::Remove { name, vacates } => return self.remove_member_by_name(name, vacates),
            Command::Forget { nodes, successor } => {
                self.forget_members(&nodes, successor.as_deref());
            }
            Command::Enrol(enrol) => return self.admit_with_token(enrol),
            Command::CreateToken { token, unix_ms } => {
                if self.rules().evicts_tokens {
                    self.join_tokens.evict_unusable_tokens_if_full(unix_ms);
                }
                if !self.join_tokens.create(token, unix_ms) {
                    return Err(Rejection::TooManyTokens);
                }
            }
            Command::RevokeToken { id } => self.join_tokens.revoke(&id)?,
            Command::Ready(readiness) => self.record_readiness(readiness),
            Command::Reports(reports) => {
                reports.into_iter().for_each(|readiness| self.record_readiness(readiness));
            }
            Command::Health(changes) => self.record_health(changes),
            Command::Suspect(changes) => self.record_suspects(changes),
            Command::Addresses { node, addresses } => {
                self.record_addresses(node, addresses);
                self.prune_removed_addresses();
            }
            Command::DynamicWeights(ratings) => self.record_dynamic_weights(ratings),
            Command::SlowStart(shares) => self.slow_starts.advance(shares),
            Command::Discovered(discovered) => self.record_discovery_result(discovered),
            Command::EndRemovals(ended) => self.end_removals(&ended),
            Command::Drain { places, drain: Some(drain) } => self.start_drains(&places, &drain),
            Command::Drain { places, drain: None } => self.end_drains(&places, None),
            Command::Undrain { places, author } => self.end_drains(&places, Some(&author)),
            Command::Rebooted { places } => {
                self.update_drains_and_overrides(&places, |drains_and_overrides, events| {
                    drains_and_overrides.end_reboot_drains(&places, events);
                });
            }
            Command::Override { places, value: new } => {
                self.update_drains_and_overrides(&places, |drains_and_overrides, _| {
                    drains_and_overrides.overrides.set(&places, new.as_ref());
                });
            }
            Command::EndOverrides { unix_ms } => self.update_drains_and_overrides(
                &self.drains_and_overrides.expired_overrides(unix_ms),
                |drains_and_overrides, _| drains_and_overrides.overrides.remove_expired(unix_ms),
            ),
            Command::Authority(rotation_step) => match self.authorities.apply_step(rotation_step) {
                Effect::None => {}
                Effect::SignerChanged => {
                    self.join_tokens.revoke_all();
                    self.operators.mark_outgoing(self.authorities.signer().map(|it| it.pin));
                }
                Effect::OldCaRetired => self.operators.remove_outgoing(),
            },
            Command::LeaseKey(step) => self.lease_keys.apply_step(step, self.last_to_leave()),
            Command::Routes { node, mut reports } => {
                reports.retain(|it| self.document().routed().any(|vip| vip.name == it.group));
                if let Some(director) = self.members.get(&node) {
                    self.routes.record_reports(
                        &director.name,
                        reports,
                        self.applied_index,
                        &mut self.events,
                    );
                }
            }
            Command::DrainDirector { name, .. } if self.member_by_name(&name).is_none() => {
                return Err(Rejection::UnknownNode { name });
            }
            Command::DrainDirector { name, drain } => {
                if self.rules().reports_operator_actions
                    && self.routes.drains.get(&name) != drain.as_ref()
                {
                    self.events.emit(director_drain_event(&name, drain.as_ref()));
                }
                match drain {
                    Some(drain) => self.routes.drains.insert(name, drain),
                    None => self.routes.drains.remove(&name),
                };
            }
            Command::SetFleetId(id) => {
                self.fleet_id.get_or_insert(id);
            }
            Command::Adapt(step) => self.advance_adaptive_policy(step),
            Command::SetDown { node, is_down } => self.set_down(node, is_down),
            Command::Merge(merge) => self.merge_journal(&merge),
            Command::Finalize { level } => {
                self.inherit_full_forwarding(level);
                self.raise_cluster_version(level);
            }
            Command::Observed(facts) => {
                self.raise_cluster_version(IMPLIED_VERSION);
                self.events.record_facts(
                    facts,
                    &self.members,
                    self.history.active_document(),
                    unix_ms,
                );
                self.discard_events_of_expendable_nodes();
                if self.follows_holder_silently() {
                    self.events.discard_staged_if(|it| {
                        it.holder_set().is_some_and(|set| set.is_default())
                    });
                }
            }
        }
        Ok(Outcome::Noted)
    }

    /// Executes an operator's request at most once, and records its author unless it was rejected or changed nothing.
    fn execute_audited(
        &mut self,
        record: AuditRecord,
        command: Option<Command>,
        unix_ms: u64,
    ) -> Outcome {
        self.raise_cluster_version(IMPLIED_VERSION);
        if let Some(outcome) = self.idempotency_cache.get(&record.author, &record.request) {
            return outcome;
        }
        let revision = self.revision();
        let outcome =
            command.map_or(Outcome::Noted, |command| self.execute_command(command, unix_ms));
        self.idempotency_cache.insert(&record, &outcome);
        match outcome {
            Outcome::Applied { .. } => self.history.set_client_address(record.from),
            Outcome::Admitted { .. } | Outcome::Removed { .. } | Outcome::Noted => {
                self.audit_log.push(revision, record);
            }
            Outcome::Unchanged { .. } | Outcome::Rejected(_) => {}
        }
        outcome
    }
}
