//! The demo's dashboard, its reports and its alert, saved like those of a user, who can change or delete them.
use metlog_engine::Permissions;
use metlog_reports::saved::{Error, Kind, Library};

/// Each report's name, file, and whether its panel is wide. The first is also the alert.
const REPORTS: [(&str, &str, bool); 5] = [
    ("payment errors", include_str!("payment-errors.toml"), true),
    ("requests by route", include_str!("requests-by-route.toml"), false),
    ("slow requests", include_str!("slow-requests.toml"), false),
    ("warnings and errors", include_str!("warnings-and-errors.toml"), false),
    ("revenue", include_str!("revenue.toml"), false),
];

const ALERT: &str = "\n[alert]\ncolumn = \"total\"\nthreshold = \"> 20\"\nwindow = \"30m\"\nevery = \"10s\"\n";
const DASHBOARD: &str =
    "title = \"Demo shop\"\nanswers = \"Is the shop selling? Click a bar to see its rows.\"\nfrom = \"-3h\"\n";

/// Saves them all.
///
/// # Errors
/// If the warehouse cannot be written to.
pub async fn create(library: &Library, has_alert: bool) -> Result<(), Error> {
    let by = Permissions::everything();
    let mut dashboard = DASHBOARD.to_owned();
    for (at, (title, text, is_wide)) in REPORTS.into_iter().enumerate() {
        let alert = if at == 0 && has_alert { ALERT } else { "" };
        let name = library.create(Kind::Report, title, &format!("{text}{alert}"), &by).await?;
        dashboard.push_str(&format!("\n[[panels]]\nreport = \"{name}\"\nwide = {is_wide}\n"));
    }
    library.create(Kind::Dashboard, "demo shop", &dashboard, &by).await.map(drop)
}
