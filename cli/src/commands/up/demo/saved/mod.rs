//! Creates the demo's dashboards, reports and alert as ordinary saved items, which a user can change or delete.
use metlog_engine::Permissions;
use metlog_reports::saved::{Error, Kind, Library};

/// A report's name, its TOML text, and the width of its panel in twelfths.
type Panel<'t> = (&'t str, &'t str, u8);

/// The panels of the shop's dashboard. The first report also gets the alert.
const SHOP_PANELS: [Panel<'static>; 5] = [
    ("payment errors", include_str!("payment-errors.toml"), 12),
    ("requests by route", include_str!("requests-by-route.toml"), 6),
    ("slow requests", include_str!("slow-requests.toml"), 6),
    ("warnings and errors", include_str!("warnings-and-errors.toml"), 6),
    ("revenue", include_str!("revenue.toml"), 6),
];

const PRODUCT_PANELS: [Panel<'static>; 7] = [
    ("active users", include_str!("product/active-users.toml"), 4),
    ("orders", include_str!("product/orders.toml"), 4),
    ("refused logins", include_str!("product/refused-logins.toml"), 4),
    ("users by plan", include_str!("product/users-by-plan.toml"), 6),
    ("page time by path", include_str!("product/page-time.toml"), 6),
    ("purchase funnel", include_str!("product/purchase-funnel.toml"), 6),
    ("items sold by country", include_str!("product/items-by-country.toml"), 6),
];

const ALERT: &str = "\n[alert]\ncolumn = \"total\"\nthreshold = \"> 20\"\nwindow = \"30m\"\nevery = \"10s\"\n";
const SHOP: &str =
    "title = \"Demo shop\"\nanswers = \"Is the shop selling? Click a bar to see its rows.\"\nfrom = \"-3h\"\n";
const PRODUCT: &str =
    "title = \"Demo product\"\nanswers = \"Who uses the shop? These charts need no SQL.\"\nfrom = \"-24h\"\n";

/// Saves both dashboards and their reports. The alert is included only if `has_alert` is set.
///
/// # Errors
/// If the warehouse cannot be written to.
pub async fn create(library: &Library, has_alert: bool) -> Result<(), Error> {
    let mut shop = SHOP_PANELS;
    let with_alert = format!("{}{ALERT}", shop[0].1);
    if has_alert {
        shop[0].1 = &with_alert;
    }
    create_dashboard(library, "demo shop", SHOP, &shop).await?;
    create_dashboard(library, "demo product", PRODUCT, &PRODUCT_PANELS).await
}

async fn create_dashboard(library: &Library, name: &str, head: &str, panels: &[Panel<'_>]) -> Result<(), Error> {
    let by = Permissions::everything();
    let mut dashboard = head.to_owned();
    for (title, text, width) in panels {
        let report = library.create(Kind::Report, title, text, &by).await?;
        // A narrow panel shows a single number, and so needs less height.
        let height = if *width < 6 { 2 } else { 4 };
        dashboard.push_str(&format!("\n[[panels]]\nreport = \"{report}\"\nwidth = {width}\nheight = {height}\n"));
    }
    library.create(Kind::Dashboard, name, &dashboard, &by).await.map(drop)
}
