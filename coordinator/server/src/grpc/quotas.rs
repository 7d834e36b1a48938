//! The gRPC service `tenon.control.v1.Quotas`.

use tenon_proto::control::v1::quotas_server::Quotas;
use tenon_proto::control::v1::{
    ListQuotasRequest, ListQuotasResponse, Quota, RemoveQuotaRequest, RemoveQuotaResponse,
    SetQuotaRequest,
};

implement_service! {
    Quotas:
    list_quotas: ListQuotasRequest => ListQuotasResponse,
    set_quota: SetQuotaRequest => Quota,
    remove_quota: RemoveQuotaRequest => RemoveQuotaResponse,
}
