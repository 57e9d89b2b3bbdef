//! Mails a notification so that a retry does not send a second copy, even if the server is slow or rejects some
//! recipients.
//!
//! The mailer remembers which recipients are still waiting, and a retry goes only to them:
//!
//! | recipient | answer of the server | included in the retry |
//! |---|---|---|
//! | ann | 250, accepted | no |
//! | bob | 450, try later | yes |
//! | eve | 550, no such user | no |
//!
//! A *session* is one SMTP connection, in which one mail is sent. A slow session keeps running in the background, and a
//! retry collects its result instead of sending again.
use super::result::Attachment;
use super::smtp::{Answers, Rejection, Server};
use crate::payload::{Mail, for_mail, news};
use crate::state::Group;
use lettre::message::header::{ContentTransferEncoding, ContentType, HeaderName, HeaderValue};
use lettre::message::{Body, Mailbox, MultiPart, SinglePart};
use lettre::{Address, Message};
use metlog_read::receiver::MailConfig;
use metlog_reports::distinct::distinct;
use parking_lot::Mutex;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::Url;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// The longest that an SMTP session delays the receiver's other notifications. The session continues in the background
/// afterwards.
const SESSION_TIMEOUT: Duration = Duration::from_secs(20);
/// The most characters in one *encoded word*, the form `=?utf-8?q?TEXT?=` in which a header carries any text. Such a
/// word is limited to 75 bytes, and one character takes up to 12 of them.
const WORD_CHARACTERS_MAX: usize = 4;

/// Why a mail did not reach all of its recipients.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MailError {
    #[error("`{0}` is not a mail address")]
    Address(String),
    #[error("the mail cannot be written: {0}")]
    Message(#[from] lettre::error::Error),
    /// The connection, TLS or the login failed, or the server rejected the sender's address.
    #[error("{0}")]
    Session(#[from] Rejection),
    #[error("the mail server has not answered within {SESSION_TIMEOUT:?}, but may still accept the mail")]
    Unanswered,
    #[error("the mail to {recipient} was refused: {rejection}")]
    Rejected { recipient: Address, rejection: Rejection },
    /// Some recipients have the mail, and the others were rejected permanently.
    #[error("only some recipients were reached: {0}")]
    Partly(Box<MailError>),
}

/// A notification that has yet to reach some of its recipients.
struct Progress {
    /// Identifies the notification across retries. See [`news`].
    news: String,
    message_id: String,
    /// The recipients for whom the server has neither accepted nor permanently rejected the mail.
    waiting: Vec<Address>,
    has_reached_anyone: bool,
    permanent_error: Option<MailError>,
    /// A session that outlasted [`SESSION_TIMEOUT`].
    session: Option<oneshot::Receiver<Answers>>,
}

impl Progress {
    /// Records the answers of a session. Fails if a recipient must be tried again.
    fn record(&mut self, answers: Answers) -> Result<(), MailError> {
        let mut outcome = Ok(());
        for (recipient, answer) in answers? {
            if answer.as_ref().err().is_none_or(|rejection| rejection.is_permanent) {
                self.waiting.retain(|waiting| *waiting != recipient);
            }
            match answer {
                Ok(()) => self.has_reached_anyone = true,
                Err(rejection) if rejection.is_permanent => {
                    self.permanent_error = Some(MailError::Rejected { recipient, rejection });
                }
                Err(rejection) => outcome = Err(MailError::Rejected { recipient, rejection }),
            }
        }
        outcome
    }
}

/// A mail server and a list of recipients.
pub(super) struct Mailer {
    server: Arc<Server>,
    from: Mailbox,
    to: Vec<Mailbox>,
    /// The partly delivered mail of each topic, such as a rule's name.
    unfinished: Mutex<BTreeMap<String, Progress>>,
}

impl Mailer {
    pub(super) fn new(config: &MailConfig, external_url: &str) -> Result<Mailer, MailError> {
        let mailbox = |text: &String| text.parse::<Mailbox>().map_err(|_| MailError::Address(text.clone()));
        let from = mailbox(&config.from)?;
        let to = config.to.iter().map(mailbox).collect::<Result<_, _>>()?;
        // Strict servers turn away a client that does not greet them with a full domain name.
        let url = Url::parse(external_url).ok();
        let own_name = url.as_ref().and_then(Url::domain).filter(|name| name.contains('.'));
        let server = Arc::new(Server::new(config, own_name.unwrap_or(from.email.domain()))?);
        Ok(Mailer { server, from, to, unfinished: Mutex::default() })
    }

    /// Sends a notification to the recipients who do not have it yet.
    pub(super) async fn send(&self, external_url: &str, group: &Group) -> Result<(), MailError> {
        self.deliver(&group.rule, news(group), for_mail(external_url, group), None).await
    }

    /// Sends a mail to the recipients who do not have it yet. A retry has the same `news`. A mail with other news
    /// replaces an unfinished one with the same `topic`.
    pub(super) async fn deliver(
        &self,
        topic: &str,
        news: String,
        mail: Mail,
        attachment: Option<&Attachment>,
    ) -> Result<(), MailError> {
        let mut progress = self.resume(topic, news);
        if let Err(error) = self.advance(&mut progress, mail, attachment).await {
            self.unfinished.lock().insert(topic.to_owned(), progress);
            return Err(error);
        }
        match progress.permanent_error {
            None => Ok(()),
            Some(error) if progress.has_reached_anyone => Err(MailError::Partly(Box::new(error))),
            Some(error) => Err(error),
        }
    }

    /// Returns the progress of an earlier attempt at the same notification, or else starts a new mail.
    ///
    /// Mail programs hide a second mail with the same `Message-ID`. The ID is a digest of the notification, so a retry
    /// has the same ID even after a restart, and is hidden as a duplicate.
    ///
    /// If the mail replaces an unfinished one, which some recipients may have seen, that mail's ID goes into the digest
    /// too. Otherwise a correction that repeats an even earlier mail could be hidden.
    fn resume(&self, topic: &str, news: String) -> Progress {
        let replaced_id = match self.unfinished.lock().remove(topic) {
            Some(progress) if progress.news == news => return progress,
            replaced => replaced.map(|progress| progress.message_id),
        };
        let waiting = distinct(self.to.iter().map(|mailbox| mailbox.email.clone()));
        let recipients = Vec::from_iter(waiting.iter().map(Address::to_string));
        let digest = Sha256::digest(serde_json::json!([news, recipients, replaced_id]).to_string());
        let message_id = format!("<{}@{}>", hex::encode(&digest[..16]), self.from.email.domain());
        Progress { news, message_id, waiting, has_reached_anyone: false, permanent_error: None, session: None }
    }

    /// Starts a session and waits for the result. If a slow session is still running, only checks whether it has ended.
    async fn advance(
        &self,
        progress: &mut Progress,
        mail: Mail,
        attachment: Option<&Attachment>,
    ) -> Result<(), MailError> {
        let (mut session, wait_max) = match progress.session.take() {
            Some(session) => (session, Duration::ZERO),
            None => {
                (self.start_session(progress, self.message(mail, attachment, &progress.message_id)?)?, SESSION_TIMEOUT)
            }
        };
        let Ok(answers) = timeout(wait_max, &mut session).await else {
            progress.session = Some(session);
            return Err(MailError::Unanswered);
        };
        progress.record(answers.map_err(local_failure)?)
    }

    fn start_session(&self, progress: &Progress, message: Message) -> Result<oneshot::Receiver<Answers>, MailError> {
        let message = message.formatted();
        let server = Arc::clone(&self.server);
        let from = self.from.email.clone();
        let to = progress.waiting.clone();
        let (sender, session) = oneshot::channel();
        // A plain thread is used because the runtime waits for its blocking tasks at shutdown. An unresponsive mail
        // server would delay the shutdown.
        let thread = std::thread::Builder::new().name("mail".to_owned());
        let run = move || server.send(&from, &to, &message, |answers| drop(sender.send(answers)));
        thread.spawn(run).map_err(local_failure)?;
        Ok(session)
    }

    fn message(
        &self,
        Mail { subject, text }: Mail,
        attachment: Option<&Attachment>,
        id: &str,
    ) -> Result<Message, MailError> {
        // This header keeps out-of-office replies away.
        let automatic = HeaderValue::new(HeaderName::new_from_ascii_str("Auto-Submitted"), "auto-generated".to_owned());
        let mut builder = Message::builder().from(self.from.clone()).message_id(Some(id.to_owned()));
        for recipient in &self.to {
            builder = builder.to(recipient.clone());
        }

        let builder = builder.raw_header(subject_header(subject)).raw_header(automatic);
        let text = SinglePart::plain(text);
        Ok(match attachment {
            Some(file) => builder.multipart(MultiPart::mixed().singlepart(text).singlepart(file_part(file)))?,
            None => builder.singlepart(text)?,
        })
    }
}

fn file_part(Attachment { name, csv }: &Attachment) -> SinglePart {
    // In any other encoding, a mail server may change the line breaks, also those within a cell.
    let body = Body::new_with_encoding(csv.clone(), ContentTransferEncoding::Base64).unwrap_or_else(Body::new);
    let kind = ContentType::parse("text/csv; charset=utf-8").unwrap_or(ContentType::TEXT_PLAIN);
    lettre::message::Attachment::new(name.clone()).body(body, kind)
}

fn local_failure(error: impl ToString) -> Rejection {
    Rejection { why: error.to_string(), is_permanent: false }
}

/// Builds the `Subject` header.
///
/// The subject includes the values of an alert's labels. If a value looks like an encoded word, such as
/// `=?utf-8?q?RESOLVED?=`, mail programs would decode it. So a subject that contains `=?` is itself encoded, and
/// decodes to exactly its own text.
fn subject_header(subject: String) -> HeaderValue {
    let name = HeaderName::new_from_ascii_str("Subject");
    if !subject.contains("=?") {
        return HeaderValue::new(name, subject);
    }
    let mut words = Vec::new();
    for characters in Vec::from_iter(subject.chars()).chunks(WORD_CHARACTERS_MAX) {
        let encoded = utf8_percent_encode(&String::from_iter(characters), NON_ALPHANUMERIC).to_string();
        words.push(format!("=?utf-8?q?{}?=", encoded.replace('%', "=")));
    }
    HeaderValue::dangerous_new_pre_encoded(name, subject, words.join("\r\n "))
}
