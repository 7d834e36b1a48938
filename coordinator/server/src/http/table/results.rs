//! The HTTP routes of Tekton Results.

use tenon_proto::tekton::results::v1alpha2::{
    ListRecordsResponse, ListResultsResponse, Record, RecordListSummary, Result as RunResult,
};

use super::{GET, POST, ResponseContent, Route, handler, schema};
use crate::http::query_parameters::{FIELDS, LIST_RESULTS, RECORD_SUMMARY};
use crate::http::results;

pub fn routes() -> &'static [Route] {
    &[
        Route {
            path: "/apis/results.tekton.dev/v1alpha2/parents/{namespace}/results",
            id: "listResults",
            permission: "tekton.results.v1alpha2.Results/ListResults",
            description: "Lists runs as results of Tekton Results; the namespace `-` selects all \
                          namespaces",
            parameters: LIST_RESULTS,
            response: ResponseContent::Json(schema::<ListResultsResponse>),
            handler: handler!(results::list_results),
            ..GET
        },
        Route {
            path: "/apis/results.tekton.dev/v1alpha2/parents/{namespace}/results",
            id: "createResult",
            permission: "tekton.results.v1alpha2.Results/CreateResult",
            description: "Always fails, because results and records are read-only",
            statuses: &[],
            handler: handler!(results::reject_write),
            ..POST
        },
        Route {
            path: "/apis/results.tekton.dev/v1alpha2/parents/{namespace}/results/{result}",
            id: "getResult",
            permission: "tekton.results.v1alpha2.Results/GetResult",
            description: "Returns a result",
            parameters: FIELDS,
            response: ResponseContent::Json(schema::<RunResult>),
            handler: handler!(results::get_result),
            ..GET
        },
        Route {
            method: "PATCH",
            path: "/apis/results.tekton.dev/v1alpha2/parents/{namespace}/results/{result}",
            id: "updateResult",
            permission: "tekton.results.v1alpha2.Results/UpdateResult",
            description: "Always fails, because results and records are read-only",
            statuses: &[],
            handler: handler!(results::reject_write),
            ..GET
        },
        Route {
            method: "DELETE",
            path: "/apis/results.tekton.dev/v1alpha2/parents/{namespace}/results/{result}",
            id: "deleteResult",
            permission: "tekton.results.v1alpha2.Results/DeleteResult",
            description: "Deletes a result with its run",
            response: ResponseContent::Other(&["application/json"]),
            handler: handler!(results::delete_result),
            ..GET
        },
        Route {
            path: "/apis/results.tekton.dev/v1alpha2/parents/{namespace}/results/{result}/records",
            id: "listRecords",
            permission: "tekton.results.v1alpha2.Results/ListRecords",
            description: "Lists the objects of runs as records; the result `-` selects all results",
            parameters: LIST_RESULTS,
            response: ResponseContent::Json(schema::<ListRecordsResponse>),
            handler: handler!(results::list_records),
            ..GET
        },
        Route {
            path: "/apis/results.tekton.dev/v1alpha2/parents/{namespace}/results/{result}/records",
            id: "createRecord",
            permission: "tekton.results.v1alpha2.Results/CreateRecord",
            description: "Always fails, because results and records are read-only",
            statuses: &[],
            handler: handler!(results::reject_write),
            ..POST
        },
        Route {
            path: "/apis/results.tekton.dev/v1alpha2/parents/{namespace}/results/{result}/records/summary",
            id: "summariseRecords",
            permission: "tekton.results.v1alpha2.Results/GetRecordListSummary",
            description: "Computes statistics about records, in total or for groups",
            parameters: RECORD_SUMMARY,
            response: ResponseContent::Json(schema::<RecordListSummary>),
            handler: handler!(results::summary),
            ..GET
        },
        Route {
            path: "/apis/results.tekton.dev/v1alpha2/parents/{namespace}/results/{result}/records/{record}",
            id: "getRecord",
            permission: "tekton.results.v1alpha2.Results/GetRecord",
            description: "Returns a record",
            parameters: FIELDS,
            response: ResponseContent::Json(schema::<Record>),
            handler: handler!(results::get_record),
            ..GET
        },
        Route {
            method: "PATCH",
            path: "/apis/results.tekton.dev/v1alpha2/parents/{namespace}/results/{result}/records/{record}",
            id: "updateRecord",
            permission: "tekton.results.v1alpha2.Results/UpdateRecord",
            description: "Always fails, because results and records are read-only",
            statuses: &[],
            handler: handler!(results::reject_write),
            ..GET
        },
        Route {
            method: "DELETE",
            path: "/apis/results.tekton.dev/v1alpha2/parents/{namespace}/results/{result}/records/{record}",
            id: "deleteRecord",
            permission: "tekton.results.v1alpha2.Results/DeleteRecord",
            description: "Always fails, because results and records are read-only",
            statuses: &[],
            handler: handler!(results::reject_write),
            ..GET
        },
        Route {
            path: "/apis/results.tekton.dev/v1alpha2/parents/{namespace}/results/{result}/logs",
            id: "listLogs",
            permission: "tekton.results.v1alpha2.Logs/ListLogs",
            description: "Lists the records that represent the output of runs",
            parameters: LIST_RESULTS,
            response: ResponseContent::Json(schema::<ListRecordsResponse>),
            handler: handler!(results::list_logs),
            ..GET
        },
        Route {
            path: "/apis/results.tekton.dev/v1alpha2/parents/{namespace}/results/{result}/logs/{record}",
            id: "getLog",
            permission: "tekton.results.v1alpha2.Logs/GetLog",
            description: "Returns the output that a run or TaskRun has printed so far",
            handler: handler!(results::get_log),
            ..GET
        },
        Route {
            method: "DELETE",
            path: "/apis/results.tekton.dev/v1alpha2/parents/{namespace}/results/{result}/logs/{record}",
            id: "deleteLog",
            permission: "tekton.results.v1alpha2.Logs/DeleteLog",
            description: "Always fails, because results and records are read-only",
            statuses: &[],
            handler: handler!(results::reject_write),
            ..GET
        },
    ]
}
