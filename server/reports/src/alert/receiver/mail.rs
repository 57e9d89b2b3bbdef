//! Sends notifications by SMTP. Each recipient has a transaction of their own, so that one bad address stops no other.
use crate::alert::payload::{Mail, for_mail};
use crate::alert::state::{Group, Phase};
use lettre::address::Envelope;
use lettre::message::header::{HeaderName, HeaderValue};
use lettre::message::{Mailbox, SinglePart};
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::extension::ClientId;
use lettre::transport::smtp::{self, SmtpTransport};
use lettre::{Address, Message, Transport};
use metlog_read::receiver::{MailConfig, MailTls};
use metlog_store::secret::{redact, register};
use reqwest::Url;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::{Mutex, oneshot};

/// The longest wait for each of the server's replies.
const TIMEOUT: Duration = Duration::from_secs(20);
/// The replies that are about the server or the login, whoever the mail is for.
const OF_SESSION: [u16; 6] = [421, 454, 530, 534, 535, 538];

/// Why a mail did not reach all of its recipients.
#[derive(Debug, thiserror::Error)]
pub enum MailError {
    #[error("`{0}` is not a mail address")]
    Address(String),
    #[error("the mail cannot be written: {0}")]
    Message(#[from] lettre::error::Error),
    /// The connection, TLS or the login failed.
    #[error("{0}")]
    Session(String),
    #[error("the mail to {recipient} was refused: {why}")]
    Refused { recipient: Address, why: String, is_permanent: bool },
    /// Trying again is of no use: some recipients have the mail, and the others were refused for good.
    #[error("only some recipients were reached: {0}")]
    Partly(Box<MailError>),
}

impl From<smtp::Error> for MailError {
    fn from(error: smtp::Error) -> MailError {
        MailError::Session(redact(&error.to_string()))
    }
}

/// A notification that will be tried again, and who must not get it twice.
struct Progress {
    phases: Vec<(String, Phase)>,
    reached: Vec<Address>,
}

/// A mail server and a list of recipients.
pub(super) struct Mailer {
    transport: SmtpTransport,
    from: Mailbox,
    to: Vec<Mailbox>,
    /// By the name of the rule.
    unfinished: Mutex<BTreeMap<String, Progress>>,
}

impl Mailer {
    pub(super) fn new(config: &MailConfig, external_url: &str) -> Result<Mailer, MailError> {
        let mailbox = |text: &String| text.parse::<Mailbox>().map_err(|_| MailError::Address(text.clone()));
        let from = mailbox(&config.from)?;
        let to = config.to.iter().map(mailbox).collect::<Result<_, _>>()?;
        let mut builder = match config.tls {
            MailTls::StartTls => SmtpTransport::starttls_relay(&config.host)?,
            MailTls::Implicit => SmtpTransport::relay(&config.host)?,
            MailTls::None => SmtpTransport::builder_dangerous(&config.host),
        };
        if let Some((username, password)) = &config.login {
            register(password);
            builder = builder.credentials(Credentials::new(username.clone(), password.clone()));
        }
        // Strict servers turn away a client that does not greet them with a full domain name.
        let url = Url::parse(external_url).ok();
        let own_name = url.as_ref().and_then(Url::domain).filter(|name| name.contains('.'));
        let greeting = ClientId::Domain(own_name.unwrap_or(from.email.domain()).to_owned());
        let transport = builder.port(config.port).hello_name(greeting).timeout(Some(TIMEOUT)).build();
        Ok(Mailer { transport, from, to, unfinished: Mutex::default() })
    }

    /// Sends a notification to the recipients who do not have it yet.
    pub(super) async fn send(&self, external_url: &str, group: &Group) -> Result<(), MailError> {
        let message = self.message(for_mail(external_url, group))?.formatted();
        let phases = Vec::from_iter(group.alerts.iter().map(|(key, tracked)| (key.clone(), tracked.alert.phase)));
        let earlier = self.unfinished.lock().await.remove(&group.rule);
        let is_test = group.rule.is_empty();
        let mut reached = earlier.filter(|it| it.phases == phases && !is_test).map(|it| it.reached).unwrap_or_default();
        let outcome = self.send_to_others(&mut reached, &message).await;
        if !matches!(outcome, Ok(()) | Err(MailError::Partly(_))) {
            self.unfinished.lock().await.insert(group.rule.clone(), Progress { phases, reached });
        }
        outcome
    }

    fn message(&self, Mail { subject, text }: Mail) -> Result<Message, MailError> {
        let id = format!("<{:032x}@{}>", rand::random::<u128>(), self.from.email.domain());
        // This keeps out-of-office replies away.
        let automatic = HeaderValue::new(HeaderName::new_from_ascii_str("Auto-Submitted"), "auto-generated".to_owned());
        let mut builder = Message::builder().from(self.from.clone()).subject(subject).message_id(Some(id));
        for recipient in &self.to {
            builder = builder.to(recipient.clone());
        }
        Ok(builder.raw_header(automatic).singlepart(SinglePart::plain(text))?)
    }

    async fn send_to_others(&self, reached: &mut Vec<Address>, message: &[u8]) -> Result<(), MailError> {
        let mut temporary = None;
        let mut permanent = None;
        for Mailbox { email, .. } in &self.to {
            if reached.contains(email) {
                continue;
            }
            match self.send_to(email.clone(), message.to_vec()).await {
                Ok(()) => reached.push(email.clone()),
                Err(error @ MailError::Refused { is_permanent: true, .. }) => permanent = Some(error),
                Err(error @ MailError::Refused { .. }) => temporary = Some(error),
                Err(error) => return Err(error),
            }
        }
        match (temporary, permanent) {
            (None, None) => Ok(()),
            (None, Some(error)) if !reached.is_empty() => Err(MailError::Partly(Box::new(error))),
            (Some(error), _) | (None, Some(error)) => Err(error),
        }
    }

    async fn send_to(&self, recipient: Address, message: Vec<u8>) -> Result<(), MailError> {
        let envelope = Envelope::new(Some(self.from.email.clone()), vec![recipient.clone()])?;
        let transport = self.transport.clone();
        let (sender, outcome) = oneshot::channel();
        // The runtime waits for its own blocking tasks when it stops, so a silent server would delay that.
        let thread = std::thread::Builder::new().name("mail".to_owned());
        let started = thread.spawn(move || drop(sender.send(transport.send_raw(&envelope, &message))));
        started.map_err(|error| MailError::Session(error.to_string()))?;
        match outcome.await.map_err(|error| MailError::Session(error.to_string()))? {
            Ok(_) => Ok(()),
            Err(error) if error.status().is_some_and(|code| !OF_SESSION.contains(&u16::from(code))) => {
                let why = redact(&error.to_string());
                Err(MailError::Refused { recipient, why, is_permanent: error.is_permanent() })
            }
            Err(error) => Err(error.into()),
        }
    }
}
