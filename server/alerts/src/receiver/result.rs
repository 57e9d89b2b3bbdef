//! Sends the result of a scheduled report to each kind of receiver: as a file by mail, and otherwise as a link.
use super::{Channel, Receiver, ReceiverError, ReceiverKind};
use crate::payload::{Mail, is_unprintable, slack_message, teams_card};
use metlog_model::time::rfc3339;
use metlog_reports::number::counted;
use metlog_reports::range::Micros;
use serde_json::json;

/// The most characters of a report's title in a subject or a summary.
const TITLE_CHARACTERS_MAX: usize = 120;

/// What receivers are told of a period's result.
pub(crate) struct Notice {
    /// The report's name.
    pub report: String,
    pub title: String,
    pub description: String,
    /// The period's name, such as `2026-12`.
    pub period: String,
    pub from: Micros,
    pub to: Micros,
    pub zone: String,
    pub rows: u64,
    pub link: String,
    /// When a user asked for it, which makes it a new message. `None` if the schedule sends it.
    pub requested: Option<Micros>,
    pub attachment: Option<Attachment>,
}

/// A file in a mail.
pub(crate) struct Attachment {
    pub name: String,
    pub csv: Vec<u8>,
}

impl Notice {
    fn subject(&self) -> String {
        let title: String = self.title.replace(is_unprintable, " ").chars().take(TITLE_CHARACTERS_MAX).collect();
        format!("{title}: {}", self.period)
    }

    fn summary(&self) -> String {
        format!("{} ({}), {}", self.subject(), self.zone, counted(self.rows, "row"))
    }

    /// Returns a text that a retry has too, and no other message.
    fn identity(&self) -> String {
        let requested = self.requested.map(|at| format!("/{at}")).unwrap_or_default();
        format!("{}/{}/{}{requested}", self.report, rfc3339(self.from), rfc3339(self.to))
    }

    fn mail(&self) -> Mail {
        let file =
            if self.attachment.is_some() { "The result is attached." } else { "The result is too large to attach." };
        let summary = self.summary();
        let paragraphs = [summary.as_str(), self.description.as_str(), file, self.link.as_str()];
        let text = Vec::from_iter(paragraphs.into_iter().filter(|text| !text.is_empty())).join("\n\n");
        Mail { subject: self.subject(), text: format!("{text}\n") }
    }
}

impl Receiver {
    /// Posts a result. Even after an error, it may have arrived.
    pub(crate) async fn post_result(&self, notice: &Notice) -> Result<(), ReceiverError> {
        let id = notice.identity();
        let api = match &self.channel {
            Channel::Http(api) => api,
            Channel::Mail(mailer) => {
                return Ok(mailer.deliver(&id, id.clone(), notice.mail(), notice.attachment.as_ref()).await?);
            }
        };

        let Notice { report, title, period, zone, rows, link, .. } = notice;
        let summary = notice.summary();
        let body = match api.kind {
            ReceiverKind::Slack => slack_message(&[summary, link.clone()]),
            ReceiverKind::Teams => teams_card(&[summary], link),
            ReceiverKind::Webhook => json!({
                "id": id, "report": report, "title": title, "period": period, "from": rfc3339(notice.from),
                "to": rfc3339(notice.to), "zone": zone, "rows": rows, "url": link,
            }),
            // These two know only alerts, so they get one of the lowest severity.
            ReceiverKind::Alertmanager => json!([{
                "labels": { "alertname": title, "report": report, "period": period, "severity": "info" },
                "annotations": { "summary": summary }, "generatorURL": link,
            }]),
            ReceiverKind::PagerDuty => json!({
                "routing_key": api.routing_key, "dedup_key": format!("metlog-{id}"), "event_action": "trigger",
                "client": "metlog", "client_url": link,
                "payload": { "summary": summary, "severity": "info", "source": "metlog" },
            }),
            ReceiverKind::Email => return Err(ReceiverError::Config),
        };
        api.send(api.client.post(api.url.clone()).json(&body)).await.map(drop)
    }
}
