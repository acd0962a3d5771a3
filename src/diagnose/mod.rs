//! Checks the health of an etcd cluster. The result is a list of findings, each with a severity and advice.
//!
//! [`diagnose`](fn@diagnose) first sends requests to all members in parallel, and then derives the findings from the
//! answers. The rules need no connection, so each rule can be tested without a server.

mod gather;
mod rules;

use serde::Serialize;

use crate::client::{ClusterAccess, EndpointConnector};
use crate::error::Result;
use crate::facts::{EndpointFacts, Member, ResponseHeaderWithoutRevision};

/// Options for the diagnosis of a cluster.
#[derive(Debug, Clone)]
pub struct DiagnoseOptions {
    /// Options for connecting to the cluster. A few endpoints are enough, because the member lists contain the
    /// remaining members.
    pub access: ClusterAccess,
    /// Members that the cluster should have. Each entry is a member name, a URL, or a host with or without a port. If
    /// the list is empty, all members are accepted.
    pub expect: Vec<String>,
}

/// Severity of a finding. The worst severity comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// The cluster or a member does not work, or members have contradictory data.
    Critical,
    /// A problem will occur later, or a check was not possible.
    Warning,
    /// A fact that is useful to know, but no problem.
    Info,
}

/// A problem of a cluster, or a fact that an operator should know.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// Name of the finding, for example `quorum-lost`. The name never changes, so scripts can use it.
    pub id: &'static str,
    /// Severity of the finding.
    pub severity: Severity,
    /// Endpoint that has the problem. `None` means that the finding is about the whole cluster.
    pub endpoint: Option<String>,
    /// Text that describes the problem for the operator.
    pub message: String,
    /// Measured values that prove the finding, for example raft indexes.
    pub evidence: String,
    /// Steps with which the operator can solve the problem.
    pub advice: String,
}

impl Severity {
    /// Creates a finding with this severity about the whole cluster.
    fn create_cluster_finding(
        self,
        id: &'static str,
        message: impl Into<String>,
        evidence: impl Into<String>,
        advice: impl Into<String>,
    ) -> Finding {
        let (message, evidence, advice) = (message.into(), evidence.into(), advice.into());
        Finding { id, severity: self, endpoint: None, message, evidence, advice }
    }

    /// Creates a finding with this severity about the endpoint of `facts`.
    fn create_endpoint_finding(
        self,
        id: &'static str,
        facts: &EndpointFacts,
        message: impl Into<String>,
        evidence: impl Into<String>,
        advice: impl Into<String>,
    ) -> Finding {
        let endpoint = Some(facts.endpoint.clone());
        Finding { endpoint, ..self.create_cluster_finding(id, message, evidence, advice) }
    }
}

/// Report of a cluster diagnosis. It contains the members, the facts about each endpoint, and the findings.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Diagnosis {
    /// Header of the member list, or `None` if no member returned a list.
    pub header: Option<ResponseHeaderWithoutRevision>,
    /// Members of the cluster, from the first member list that an endpoint returned.
    pub members: Vec<Member>,
    /// Facts about each endpoint.
    pub endpoints: Vec<EndpointFacts>,
    /// Findings, sorted by severity.
    pub findings: Vec<Finding>,
    /// True if the cluster is healthy, which means that it has no critical finding.
    pub healthy: bool,
}

/// Sends requests to all members of a cluster, and checks the answers.
///
/// If no member answers, the function returns a diagnosis with a critical finding, and no error.
///
/// # Errors
/// `InvalidArgument` and `Io` for options and files that can't be used. `InvalidArgument` also if no member matches
/// `expect`.
pub async fn diagnose(options: &DiagnoseOptions) -> Result<Diagnosis> {
    let connector = EndpointConnector::new(&options.access)?;
    let endpoints = gather::gather_facts_of_all_members(&connector).await;
    rules::fail_if_no_expected_member_exists(&endpoints, &options.expect)?;
    let findings = rules::check_endpoint_facts(&endpoints, &options.expect);
    let list = endpoints.iter().find_map(|entry| entry.member_list.clone());
    let (header, members) = list.map_or((None, Vec::new()), |list| (Some(list.header), list.members));
    let healthy = findings.iter().all(|finding| finding.severity != Severity::Critical);
    Ok(Diagnosis { header, members, endpoints, findings, healthy })
}
