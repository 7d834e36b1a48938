//! The API operation that reports how long the runs of each namespace have occupied agents.

use tenon_engine::Time;
use tenon_fault::Result;
use tenon_proto::control::v1::{GetUsageRequest, GetUsageResponse};
use tenon_query::fields;
use tenon_query::usage::{UsagePeriods, UsageSample};

use crate::access::now;
use crate::api::{Api, RequestContext};

impl Api {
    /// Returns the usage of the namespaces whose runs the caller may see. Reads only the search index.
    pub async fn get_usage(
        &self,
        request: GetUsageRequest,
        context: RequestContext,
    ) -> Result<GetUsageResponse> {
        let periods = UsagePeriods::new(Time(now()), &request.period, request.count)?;
        let namespace = request.namespace;
        if !namespace.is_empty() {
            context.caller.check_namespace(fields::namespace(&namespace)?)?;
        }
        let caller = context.caller.clone();
        let read = self.read_history(&context, move |_, search_index| {
            let is_selected = |sample: &UsageSample<'_>| {
                (namespace.is_empty() || sample.namespace == namespace)
                    && caller.can_access(sample.namespace)
            };
            Ok(search_index.read(|index| periods.add_up(index.usage_samples().filter(is_selected))))
        });
        read.await
    }
}
