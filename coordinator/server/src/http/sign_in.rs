//! The HTTP routes with which browsers and `tenon login` sign in through an identity provider.

use axum::http::StatusCode;
use axum::http::header::{CONTENT_SECURITY_POLICY, LOCATION, REFERRER_POLICY, SET_COOKIE};
use axum::response::{AppendHeaders, IntoResponse, Response};
use tenon_fault::{Fault, Result};
use tenon_proto::control::v1::{BeginLoginRequest, DecideLoginRequest};

use super::{ApiCall, content, json};
use crate::access::AuditOutcome;
use crate::fault::http_status;
use crate::identity::session::{find_cookie, session_cookie, sign_out_cookie};
use crate::sign_in::{ATTEMPT_SECONDS, ProviderRedirect};

/// The operation ID of the route to which providers redirect. Unlike other routes, it ignores
/// unknown query parameters, because each provider adds its own.
pub const CALLBACK_OPERATION: &str = "finishSignIn";
/// The name of the cookie that holds the state of a sign-in attempt.
const ATTEMPT_COOKIE: &str = "__Host-tenon-sign-in";

/// Handles `GET /v1/sign-in/providers`.
pub async fn providers(call: ApiCall) -> Result<Response> {
    Ok(json(&call.api.list_sign_in_providers()))
}

/// Handles `GET /v1/sign-in/start`.
pub async fn start(mut call: ApiCall) -> Result<Response> {
    let (provider, return_path) = (call.query.text("provider")?, call.query.text("return")?);
    Ok(match call.api.start_sign_in(provider, &return_path).await {
        Ok((url, cookie)) => {
            let headers = [(LOCATION, url), (SET_COOKIE, attempt_cookie(&cookie, ATTEMPT_SECONDS))];
            (StatusCode::SEE_OTHER, headers, content("text/plain", "")).into_response()
        }
        Err(fault) => error_page(&fault),
    })
}

/// Handles `GET /v1/sign-in/callback`.
///
/// The response is a page that navigates by itself. After an HTTP redirect, browsers would omit the
/// `SameSite=Strict` session cookie, because the navigation began on the provider's site.
pub async fn callback(mut call: ApiCall) -> Result<Response> {
    let description = call.query.optional("error_description")?.map(|it| format!(" ({it})"));
    let redirect = ProviderRedirect {
        state: call.query.text("state")?,
        code: call.query.text("code")?,
        issuer: call.query.optional("iss")?,
        error: call.query.optional("error")?.map(|error| error + &description.unwrap_or_default()),
    };
    let cookie = find_cookie(&call.parts.headers, ATTEMPT_COOKIE);
    let session = match call.api.finish_sign_in(redirect, cookie, call.context).await {
        Ok(session) => session,
        Err(fault) => return Ok(error_page(&fault)),
    };
    let seconds = session.lifetime.unsigned_abs() / 1000;
    let cookies = AppendHeaders([
        (SET_COOKIE, session_cookie(&session.token.reveal(), seconds)),
        (SET_COOKIE, sign_out_cookie(session.sign_out_hint.as_deref(), seconds)),
        (SET_COOKIE, attempt_cookie("", 0)),
    ]);
    let path = escape_html(&session.return_path);
    let head = format!("<meta http-equiv=\"refresh\" content=\"0; url={path}\">");
    let body = format!("<p><a href=\"{path}\">Continue to Tenon</a></p>");
    Ok((cookies, page("You are signed in", &head, &body)).into_response())
}

/// Handles `POST /v1/logins`.
pub async fn begin_login(mut call: ApiCall) -> Result<Response> {
    let request = call.json::<BeginLoginRequest>().await?;
    Ok(json(&call.api.begin_login(request, call.context).await?))
}

/// Handles `GET /v1/login-status/{token}`.
pub async fn login_status(mut call: ApiCall) -> Result<Response> {
    let token = call.path.remove("token").unwrap_or_default();
    Ok(json(&call.api.login_status(&token, &call.context).await?))
}

/// Handles `GET /v1/logins/{code}`.
pub async fn get_login(mut call: ApiCall) -> Result<Response> {
    let code = call.path.remove("code").unwrap_or_default().to_uppercase();
    Ok(json(&call.api.get_login(code, &call.context).await?))
}

/// Handles `POST /v1/logins/{code}`.
pub async fn decide_login(mut call: ApiCall) -> Result<Response> {
    let code = call.path.remove("code").unwrap_or_default().to_uppercase();
    let request = call.json::<DecideLoginRequest>().await?;
    Ok(json(&call.api.decide_login(code, request.confirmed, &call.context).await?))
}

/// Formats the cookie of an attempt. It is `SameSite=Lax`, so that the browser sends it when the
/// provider redirects back.
fn attempt_cookie(value: &str, seconds: i64) -> String {
    format!("{ATTEMPT_COOKIE}={value}; Path=/; Max-Age={seconds}; Secure; HttpOnly; SameSite=Lax")
}

fn error_page(fault: &Fault) -> Response {
    let [message, hint, code] =
        [&fault.0.message, &fault.0.hint, &fault.0.code].map(|text| escape_html(text));
    let hint = if hint.is_empty() { hint } else { format!("<p>Hint: {hint}.</p>") };
    let body = format!(
        "<p role=\"alert\">Error: {message} <code>[{code}]</code></p>{hint}<p><a href=\"/signin\">Back to sign-in</a> · <a href=\"/\">First page</a></p>"
    );
    let mut response = (http_status(fault), page("Sign-in failed", "", &body)).into_response();
    response.extensions_mut().insert(AuditOutcome(fault.code().to_owned()));
    response
}

/// Creates a small HTML page without scripts. The arguments must already be escaped.
fn page(title: &str, head: &str, body: &str) -> Response {
    let document = format!(
        "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\">\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\
         <meta name=\"color-scheme\" content=\"light dark\">{head}<title>{title} · Tenon</title>\
         <style>main {{ max-width: 440px; margin: 8vh auto; padding: 0 16px; \
         font: 16px/24px system-ui, sans-serif; overflow-wrap: anywhere }} h1 {{ font-size: 20px }}</style>\
         <main><h1>{title}</h1>{body}</main></html>"
    );
    let headers = [
        (
            CONTENT_SECURITY_POLICY,
            "default-src 'none'; style-src 'unsafe-inline'; frame-ancestors 'none'",
        ),
        (REFERRER_POLICY, "no-referrer"),
    ];
    (headers, content("text/html; charset=utf-8", document)).into_response()
}

fn escape_html(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}
