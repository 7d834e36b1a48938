//! The gRPC service `tenon.control.v1.People`.

use tenon_proto::control::v1::people_server::People;
use tenon_proto::control::v1::{
    CreateTokenRequest, CreateTokenResponse, ListPeopleRequest, ListPeopleResponse,
    ListTokensRequest, ListTokensResponse, RevokePersonRequest, RevokePersonResponse,
    RevokeTokenRequest, RevokeTokenResponse,
};

implement_service! {
    People:
    list_people: ListPeopleRequest => ListPeopleResponse,
    revoke_person: RevokePersonRequest => RevokePersonResponse,
    create_personal_token: CreateTokenRequest => CreateTokenResponse,
    list_personal_tokens: ListTokensRequest => ListTokensResponse,
    revoke_personal_token: RevokeTokenRequest => RevokeTokenResponse,
}
