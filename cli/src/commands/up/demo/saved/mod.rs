//! Creates the demo's dashboards and alert as ordinary saved items, which a user can change or delete.
use metlog_engine::Permissions;
use metlog_reports::dashboard::{Dashboard, Panel};
use metlog_reports::saved::{Error, Kind, Library};

/// A panel's TOML text, and its width in twelfths.
type DemoPanel = (&'static str, u8);

/// The panels of the shop's dashboard. The first also gets the alert.
const SHOP_PANELS: [DemoPanel; 5] = [
    (include_str!("payment-errors.toml"), 12),
    (include_str!("requests-by-route.toml"), 6),
    (include_str!("slow-requests.toml"), 6),
    (include_str!("warnings-and-errors.toml"), 6),
    (include_str!("revenue.toml"), 6),
];

const PRODUCT_PANELS: [DemoPanel; 7] = [
    (include_str!("product/active-users.toml"), 4),
    (include_str!("product/orders.toml"), 4),
    (include_str!("product/refused-logins.toml"), 4),
    (include_str!("product/users-by-plan.toml"), 6),
    (include_str!("product/page-time.toml"), 6),
    (include_str!("product/purchase-funnel.toml"), 6),
    (include_str!("product/items-by-country.toml"), 6),
];

const ALERT: &str = "\n[alert]\ncolumn = \"total\"\nthreshold = \"> 20\"\nwindow = \"1h\"\nevery = \"10s\"\n";
const SHOP: &str =
    "title = \"Demo shop\"\nanswers = \"Is the shop selling? Click a bar to see its rows.\"\nfrom = \"-3h\"\n";
const PRODUCT: &str =
    "title = \"Demo product\"\nanswers = \"Who uses the shop? These charts need no SQL.\"\nfrom = \"-24h\"\n";

/// Saves both dashboards. The alert is included only if `has_alert` is set.
///
/// # Errors
/// If the warehouse cannot be written to.
pub(crate) async fn create(library: &Library, has_alert: bool) -> Result<(), Error> {
    let by = Permissions::everything();
    let mut shop = panels(&SHOP_PANELS);
    if has_alert && let Some(text) = shop[0].text.take() {
        shop[0].report = library.create(Kind::Report, "payment errors", &format!("{text}{ALERT}"), None, &by).await?;
    }
    for (name, head, panels) in [("demo shop", SHOP, shop), ("demo product", PRODUCT, panels(&PRODUCT_PANELS))] {
        let text = Dashboard::read(head).and_then(|it| Dashboard { panels, variables_filter_all: true, ..it }.text());
        library
            .create(Kind::Dashboard, name, &text.map_err(|problems| Error::Write(problems.join("; ")))?, None, &by)
            .await?;
    }
    Ok(())
}

fn panels(all: &[DemoPanel]) -> Vec<Panel> {
    let panel = |&(text, width): &DemoPanel| {
        // A narrow panel shows a single number, and so needs less height.
        let height = Some(if width < 6 { 2 } else { 4 });
        Panel { width: Some(width), height, ..Panel::from_text(text.to_owned()) }
    };
    all.iter().map(panel).collect()
}
