//! API operations for agents and executors.

use tenon_engine::Time;
use tenon_fault::{Fault, Result, codes};
use tenon_proto::control::v1::{
    Agent, CordonAgentRequest, DrainAgentRequest, Executor, GetAgentRequest, ListAgentsRequest,
    ListAgentsResponse, ListExecutorsRequest, ListExecutorsResponse, RemoveAgentRequest,
    RemoveAgentResponse, UncordonAgentRequest,
};
use tenon_replica::command::{AgentChange, ChangeAgent};
use tenon_service::blocking;
use tenon_tekton::duration::GoDuration;

use crate::access::now;
use crate::api::{Api, RequestContext};

impl Api {
    pub async fn list_agents(
        &self,
        _: ListAgentsRequest,
        context: RequestContext,
    ) -> Result<ListAgentsResponse> {
        self.barrier(&context).await?;
        let node = self.node.clone();
        let agents = self.before_deadline(&context, blocking(move || node.agents())).await?;
        Ok(ListAgentsResponse { agents })
    }

    /// Returns an agent with the task attempts that it is executing.
    pub async fn get_agent(
        &self,
        request: GetAgentRequest,
        context: RequestContext,
    ) -> Result<Agent> {
        self.barrier(&context).await?;
        self.find_agent(request.name, &context).await
    }

    /// Cordons an agent, so that it gets no new tasks.
    pub async fn cordon_agent(
        &self,
        request: CordonAgentRequest,
        context: RequestContext,
    ) -> Result<Agent> {
        self.change_agent(request.name, AgentChange::Cordon, context).await
    }

    /// Uncordons an agent, so that it gets new tasks again.
    pub async fn uncordon_agent(
        &self,
        request: UncordonAgentRequest,
        context: RequestContext,
    ) -> Result<Agent> {
        self.change_agent(request.name, AgentChange::Uncordon, context).await
    }

    /// Drains an agent, so that it gets no new tasks. If the request contains a deadline, tasks
    /// that are still running by then are moved to other agents.
    pub async fn drain_agent(
        &self,
        request: DrainAgentRequest,
        context: RequestContext,
    ) -> Result<Agent> {
        let deadline = match request.deadline.as_str() {
            "" => None,
            text => Some(Time(now()).plus_millis(parse_deadline(text)?)),
        };
        self.change_agent(request.name, AgentChange::Drain { deadline }, context).await
    }

    /// Removes an agent from the cluster.
    pub async fn remove_agent(
        &self,
        request: RemoveAgentRequest,
        context: RequestContext,
    ) -> Result<RemoveAgentResponse> {
        let agent = require_name(request.name)?;
        context.caller.add_audit_detail(format!("agent {agent}"));
        let (time, change) = (Time(now()), AgentChange::Remove);
        self.perform(ChangeAgent { time, agent, change }, &context).await?;
        Ok(RemoveAgentResponse {})
    }

    /// Lists the executors of custom tasks that are connected to the leader.
    pub async fn list_executors(
        &self,
        _: ListExecutorsRequest,
        context: RequestContext,
    ) -> Result<ListExecutorsResponse> {
        let mut executors = self.before_deadline(&context, self.node.executors()).await?;
        hide_foreign_executors(&mut executors, |namespace| context.caller.can_access(namespace));
        Ok(ListExecutorsResponse { executors })
    }

    async fn change_agent(
        &self,
        name: String,
        change: AgentChange,
        context: RequestContext,
    ) -> Result<Agent> {
        context.caller.add_audit_detail(format!("agent {name}"));
        let name = require_name(name)?;
        let (time, agent) = (Time(now()), name.clone());
        self.perform(ChangeAgent { time, agent, change }, &context).await?;
        self.find_agent(name, &context).await
    }

    async fn find_agent(&self, name: String, context: &RequestContext) -> Result<Agent> {
        let name = require_name(name)?;
        let node = self.node.clone();
        let wanted = name.clone();
        let found = self.before_deadline(context, blocking(move || node.agent(&wanted))).await?;
        found.ok_or_else(|| Fault::no_such_agent(&name))
    }
}

/// Removes the namespaces that a caller cannot access, and the executors that serve only those.
pub(crate) fn hide_foreign_executors(
    executors: &mut Vec<Executor>,
    can_access: impl Fn(&str) -> bool,
) {
    executors.retain_mut(|executor| {
        let serves_all = executor.namespaces.is_empty();
        executor.namespaces.retain(|namespace| can_access(namespace));
        serves_all || !executor.namespaces.is_empty()
    });
}

fn require_name(name: String) -> Result<String> {
    match name.is_empty() {
        true => {
            Err(Fault::new(codes::INVALID_AGENT, "the request does not specify an agent")
                .field("name"))
        }
        false => Ok(name),
    }
}

fn parse_deadline(text: &str) -> Result<i64> {
    let duration = GoDuration::parse_with_days(text).ok().filter(|duration| duration.0 >= 0);
    duration.map(GoDuration::as_millis).ok_or_else(|| {
        Fault::new(codes::INVALID_DEADLINE, format!("invalid duration {text:?}"))
            .hint("use, for example, 10m, or 0s to move all attempts immediately")
            .field("deadline")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_team_sees_only_the_executors_that_serve_it() {
        let serving = |namespaces: &[&str]| Executor {
            namespaces: namespaces.iter().map(ToString::to_string).collect(),
            ..Executor::default()
        };
        let mut executors = vec![serving(&[]), serving(&["other"]), serving(&["other", "web"])];
        hide_foreign_executors(&mut executors, |namespace| namespace == "web");
        assert_eq!(executors, [serving(&[]), serving(&["web"])]);
    }
}
