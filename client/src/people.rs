//! Requests about the people who use single sign-on, and about their personal tokens.

use tenon_proto::control::v1::people_client::PeopleClient;
use tenon_proto::control::v1::{
    CreateTokenRequest, CreateTokenResponse, ListPeopleRequest, ListPeopleResponse,
    ListTokensRequest, ListTokensResponse, RevokePersonRequest, RevokePersonResponse,
    RevokeTokenRequest, RevokeTokenResponse,
};
use tonic::transport::Channel;

use crate::calls::calls;
use crate::client::{Client, Repeat};
use crate::connect::MAX_MESSAGE;
use crate::error::Result;

fn people(channel: Channel) -> PeopleClient<Channel> {
    PeopleClient::new(channel).max_decoding_message_size(MAX_MESSAGE)
}

calls! {
    /// Lists the people who have a session or a personal token.
    list_people: ListPeopleRequest => ListPeopleResponse, people, Always;
    /// Revokes all sessions and personal tokens of a person.
    revoke_person: RevokePersonRequest => RevokePersonResponse, people, IfRefused;
    /// Creates a token that belongs to the signed-in person.
    create_personal_token: CreateTokenRequest => CreateTokenResponse, people, IfRefused;
    /// Lists the sessions and personal tokens of the signed-in person.
    list_personal_tokens: ListTokensRequest => ListTokensResponse, people, Always;
    /// Revokes a session or a personal token of the signed-in person.
    revoke_personal_token: RevokeTokenRequest => RevokeTokenResponse, people, IfRefused;
}
