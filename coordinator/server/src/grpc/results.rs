//! The gRPC services of Tekton Results, in the package `tekton.results.v1alpha2`.

use futures_util::stream;
use tenon_fault::Result;
use tenon_proto::google::api::HttpBody;
use tenon_proto::tekton::results::v1alpha2::logs_server::Logs;
use tenon_proto::tekton::results::v1alpha2::results_server::Results;
use tenon_proto::tekton::results::v1alpha2::{
    CreateRecordRequest, CreateResultRequest, DeleteLogRequest, DeleteRecordRequest,
    DeleteResultRequest, GetLogRequest, GetRecordRequest, GetResultRequest, ListRecordsRequest,
    ListRecordsResponse, ListResultsRequest, ListResultsResponse, Log, LogSummary, Record,
    RecordListSummary, RecordListSummaryRequest, Result as RunResult, UpdateRecordRequest,
    UpdateResultRequest,
};
use tonic::{Request, Response, Status, Streaming};

use super::{ResponseStream, Service, request_context};
use crate::api::RequestContext;
use crate::fault::to_status;
use crate::results::{Mask, PartialResponse, read_only};

/// The gRPC metadata key for the field mask, which selects the response fields to return.
const FIELDS_KEY: &str = "fields";

impl Service {
    /// Executes a request and applies the client's field mask to the response.
    async fn respond_with_fields<T: PartialResponse>(
        &self,
        operation: &'static str,
        mask: Mask,
        answer: impl Future<Output = Result<T>>,
    ) -> Result<Response<T>, Status> {
        let mut answer = self.with_metrics(operation, answer).await?;
        answer.retain_fields(&mask);
        Ok(Response::new(answer))
    }

    /// Rejects a write request to the Tekton Results API, whose results and records are read-only.
    async fn reject_write<T: Send>(&self, operation: &'static str) -> Result<Response<T>, Status> {
        self.with_metrics(operation, async { Err(read_only()) }).await
    }
}

/// Extracts the field mask and the request context from a request's metadata.
fn mask_and_context<T>(request: &Request<T>) -> Result<(Mask, RequestContext), Status> {
    let values = request.metadata().get_all(FIELDS_KEY).iter();
    let fields: Vec<&str> = values.filter_map(|value| value.to_str().ok()).collect();
    let mask = Mask::new(&fields.join(",")).map_err(to_status)?;
    Ok((mask, request_context(request).map_err(to_status)?))
}

#[tonic::async_trait]
impl Results for Service {
    async fn get_result(
        &self,
        request: Request<GetResultRequest>,
    ) -> Result<Response<RunResult>, Status> {
        let ((mask, context), name) = (mask_and_context(&request)?, request.into_inner().name);
        self.respond_with_fields("get_result", mask, self.api.get_result(&name, context)).await
    }

    async fn list_results(
        &self,
        request: Request<ListResultsRequest>,
    ) -> Result<Response<ListResultsResponse>, Status> {
        let ((mask, context), request) = (mask_and_context(&request)?, request.into_inner());
        self.respond_with_fields("list_results", mask, self.api.list_results(request, context))
            .await
    }

    async fn get_record(
        &self,
        request: Request<GetRecordRequest>,
    ) -> Result<Response<Record>, Status> {
        let ((mask, context), name) = (mask_and_context(&request)?, request.into_inner().name);
        context.caller.add_audit_detail(&*name);
        self.respond_with_fields("get_record", mask, self.api.get_record(&name, context)).await
    }

    async fn list_records(
        &self,
        request: Request<ListRecordsRequest>,
    ) -> Result<Response<ListRecordsResponse>, Status> {
        let ((mask, context), request) = (mask_and_context(&request)?, request.into_inner());
        self.respond_with_fields("list_records", mask, self.api.list_records(request, context))
            .await
    }

    async fn get_record_list_summary(
        &self,
        request: Request<RecordListSummaryRequest>,
    ) -> Result<Response<RecordListSummary>, Status> {
        let ((mask, context), request) = (mask_and_context(&request)?, request.into_inner());
        self.respond_with_fields(
            "summarise_records",
            mask,
            self.api.summarise_records(request, context),
        )
        .await
    }

    async fn delete_result(
        &self,
        request: Request<DeleteResultRequest>,
    ) -> Result<Response<()>, Status> {
        let ((_, context), name) = (mask_and_context(&request)?, request.into_inner().name);
        let deleted = self.with_metrics("delete_result", self.api.delete_result(&name, context));
        Ok(Response::new(deleted.await?))
    }

    async fn create_result(
        &self,
        _: Request<CreateResultRequest>,
    ) -> Result<Response<RunResult>, Status> {
        self.reject_write("create_result").await
    }

    async fn update_result(
        &self,
        _: Request<UpdateResultRequest>,
    ) -> Result<Response<RunResult>, Status> {
        self.reject_write("update_result").await
    }

    async fn create_record(
        &self,
        _: Request<CreateRecordRequest>,
    ) -> Result<Response<Record>, Status> {
        self.reject_write("create_record").await
    }

    async fn update_record(
        &self,
        _: Request<UpdateRecordRequest>,
    ) -> Result<Response<Record>, Status> {
        self.reject_write("update_record").await
    }

    async fn delete_record(&self, _: Request<DeleteRecordRequest>) -> Result<Response<()>, Status> {
        self.reject_write("delete_record").await
    }
}

#[tonic::async_trait]
impl Logs for Service {
    type GetLogStream = ResponseStream<HttpBody>;

    async fn get_log(
        &self,
        request: Request<GetLogRequest>,
    ) -> Result<Response<Self::GetLogStream>, Status> {
        let ((_, context), name) = (mask_and_context(&request)?, request.into_inner().name);
        context.caller.add_audit_detail(&*name);
        let output = self.with_metrics("get_log", self.api.get_log(&name, context)).await?;
        let pieces = stream::try_unfold(output, |mut output| async move {
            let piece = output.next().await.map_err(to_status)?;
            let body = |data| HttpBody { content_type: "text/plain".to_owned(), data };
            Ok(piece.map(|data| (body(data), output)))
        });
        Ok(Response::new(Box::pin(pieces)))
    }

    async fn list_logs(
        &self,
        request: Request<ListRecordsRequest>,
    ) -> Result<Response<ListRecordsResponse>, Status> {
        let ((mask, context), request) = (mask_and_context(&request)?, request.into_inner());
        self.respond_with_fields("list_logs", mask, self.api.list_logs(request, context)).await
    }

    async fn update_log(&self, _: Request<Streaming<Log>>) -> Result<Response<LogSummary>, Status> {
        self.reject_write("update_log").await
    }

    async fn delete_log(&self, _: Request<DeleteLogRequest>) -> Result<Response<()>, Status> {
        self.reject_write("delete_log").await
    }
}
