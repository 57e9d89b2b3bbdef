//! Runs one blocking SMTP session: one login and one mail, with a result for each recipient.
use lettre::Address;
use lettre::transport::smtp;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS};
use lettre::transport::smtp::client::{SmtpConnection, TlsParameters};
use lettre::transport::smtp::commands::{Data, Mail, Rcpt};
use lettre::transport::smtp::extension::{ClientId, Extension, MailParameter};
use metlog_read::receiver::{MailConfig, MailTls};
use metlog_store::secret::{redact, register};
use std::time::Duration;

/// The longest wait for a reply, from section 4.5.3.2 of RFC 5321. If a client gives up earlier, the server may still
/// deliver the mail, and the client's retry is then a duplicate.
const REPLY_TIMEOUT: Duration = Duration::from_mins(10);
/// The reply codes that concern the server or the login, and not a particular recipient.
const SESSION_CODES: [u16; 6] = [421, 454, 530, 534, 535, 538];

/// Why a mail was not accepted.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{why}")]
pub(crate) struct Rejection {
    pub why: String,
    /// True for a reply of 5xx, after which a client must not repeat the request.
    pub is_permanent: bool,
}

impl From<smtp::Error> for Rejection {
    fn from(error: smtp::Error) -> Rejection {
        Rejection { why: redact(&error.to_string()), is_permanent: error.is_permanent() }
    }
}

/// The server's answer for each recipient, or an error if the session itself failed.
pub(super) type Answers = Result<Vec<(Address, Result<(), Rejection>)>, Rejection>;

/// A mail server's address, TLS settings and credentials.
pub(super) struct Server {
    host: String,
    port: u16,
    /// The settings for TLS from the start of the connection, if that is configured.
    implicit_tls: Option<TlsParameters>,
    start_tls: Option<TlsParameters>,
    greeting: ClientId,
    credentials: Option<Credentials>,
}

impl Server {
    /// Prepares the settings, without connecting. `own_name` is the domain with which this client greets the server.
    pub(super) fn new(config: &MailConfig, own_name: &str) -> Result<Server, Rejection> {
        let tls = |mode| (config.tls == mode).then(|| TlsParameters::new(config.host.clone())).transpose();
        if let Some((_, password)) = &config.login {
            register(password);
        }
        Ok(Server {
            host: config.host.clone(),
            port: config.port,
            implicit_tls: tls(MailTls::Implicit)?,
            start_tls: tls(MailTls::StartTls)?,
            greeting: ClientId::Domain(own_name.to_owned()),
            credentials: config.login.clone().map(|(username, password)| Credentials::new(username, password)),
        })
    }

    /// Sends a message. The answers go to `report` before the connection is closed, since closing may be slow too.
    pub(super) fn send(&self, from: &Address, to: &[Address], message: &[u8], report: impl FnOnce(Answers)) {
        let address = (self.host.as_str(), self.port);
        let tls = self.implicit_tls.as_ref();
        match SmtpConnection::connect(address, Some(REPLY_TIMEOUT), &self.greeting, tls, None) {
            Ok(mut connection) => {
                report(self.log_in(&mut connection).and_then(|()| transact(&mut connection, from, to, message)));
                connection.abort();
            }
            Err(error) => report(Err(error.into())),
        }
    }

    fn log_in(&self, connection: &mut SmtpConnection) -> Result<(), Rejection> {
        if let Some(tls) = &self.start_tls {
            connection.starttls(tls, &self.greeting)?;
        }
        if let Some(credentials) = &self.credentials {
            connection.auth(DEFAULT_MECHANISMS, credentials)?;
        }
        Ok(())
    }
}

fn transact(connection: &mut SmtpConnection, from: &Address, to: &[Address], message: &[u8]) -> Answers {
    // The subject and the text are encoded as ASCII, so any other byte is part of an address. Such an address needs the
    // extension SMTPUTF8.
    let is_international = !message.is_ascii() && connection.server_info().supports_feature(Extension::SmtpUtfEight);
    let parameters = Vec::from_iter(is_international.then_some(MailParameter::SmtpUtfEight));
    connection.command(Mail::new(Some(from.clone()), parameters))?;
    let mut answers = Vec::new();
    for recipient in to {
        let reply = connection.command(Rcpt::new(recipient.clone(), Vec::new()));
        answers.push((recipient.clone(), unless_session_failed(reply)?));
    }
    if answers.iter().any(|(_, answer)| answer.is_ok()) {
        let reply = connection.command(Data).and_then(|_| connection.message(message));
        let answer_to_message = unless_session_failed(reply)?;
        for (_, answer) in answers.iter_mut().filter(|(_, answer)| answer.is_ok()) {
            answer.clone_from(&answer_to_message);
        }
    }
    Ok(answers)
}

/// Separates two kinds of failure. The inner error concerns one recipient or one mail, and the outer one the session.
fn unless_session_failed<T>(reply: Result<T, smtp::Error>) -> Result<Result<(), Rejection>, Rejection> {
    match reply {
        Err(error) if error.status().is_none_or(|code| SESSION_CODES.contains(&code.into())) => Err(error.into()),
        reply => Ok(reply.map(drop).map_err(Rejection::from)),
    }
}
