//! Finds all reports (saved queries): built in, in the configured folder, and saved by users in the warehouse. The
//! reports are read again for every request.
use crate::report::{Problem, Report, ReportFile, files_in, is_rule_file, name_of};
use crate::saved::{self, Item, Kind, Library};
use metlog_runtime::boxed;
use std::path::Path;

/// The most files that are read from the folder of reports.
const FILES_MAX: usize = 500;

macro_rules! shipped {
    ($($name:literal),* $(,)?) => { [$(($name, include_str!(concat!("../built_in/", $name, ".toml")))),*] };
}

/// The name and TOML of each built-in report, in display order.
pub const SHIPPED: [(&str, &str); 11] = shipped![
    "unique-users",
    "request-time",
    "error-rate",
    "slowest-names",
    "type-and-severity",
    "top-tokens",
    "fields",
    "volume-by-logger",
    "counters-changed",
    "loss-by-sender",
    "mesh-verdicts",
];

/// Reports, and files that are not valid reports.
#[derive(Debug, Default)]
pub struct ReportCatalog {
    /// The valid reports.
    pub reports: Vec<Report>,
    /// The others.
    pub broken: Vec<Broken>,
    /// The error, if the saved reports could not be listed.
    pub error: Option<saved::Error>,
}

/// A file or saved item that is not a valid report, with the problems found.
#[derive(Debug, PartialEq)]
pub struct Broken {
    /// The path of the file, or the name of the rule or of the saved item.
    pub file: String,
    /// What is wrong.
    pub problems: Vec<Problem>,
    /// The stored item, if the report was saved in the web UI.
    pub saved: Option<Item>,
}

impl Broken {
    /// Returns the name that the report would have.
    pub fn name(&self) -> String {
        self.saved.as_ref().map_or_else(|| name_of(Path::new(&self.file)), |item| item.name.clone())
    }
}

impl ReportCatalog {
    /// Reads all reports, with the saved ones first. A file in the folder overrides any other report with the same
    /// name.
    #[boxed]
    pub async fn all<'a>(folder: Option<&'a Path>, library: &'a Library) -> ReportCatalog {
        let mut catalog = ReportCatalog::of_files(folder).await;
        catalog.add_saved(library, |_| true).await;
        catalog
    }

    /// Reads at least the reports with these names. Skips the warehouse if all are built in or in the folder.
    #[boxed]
    pub async fn with<'a>(folder: Option<&'a Path>, library: &'a Library, names: &'a [&'a str]) -> ReportCatalog {
        let mut catalog = ReportCatalog::of_files(folder).await;
        if !names.iter().all(|name| catalog.has(name)) {
            catalog.add_saved(library, |_| true).await;
        }
        catalog
    }

    /// Reads the reports in the folder, and the built-in ones. This call blocks.
    pub fn from_folder(folder: Option<&Path>) -> ReportCatalog {
        ReportCatalog::load(folder, &|_| true)
    }

    /// Returns the valid report with exactly this name.
    pub fn find(&self, name: &str) -> Option<&Report> {
        self.reports.iter().find(|report| report.name == name)
    }

    fn has(&self, name: &str) -> bool {
        self.find(name).is_some() || self.broken.iter().any(|broken| broken.name() == name)
    }

    async fn of_files(folder: Option<&Path>) -> ReportCatalog {
        let folder = folder.map(Path::to_owned);
        let read = tokio::task::spawn_blocking(move || ReportCatalog::from_folder(folder.as_deref()));
        read.await.unwrap_or_default()
    }

    /// Adds the saved reports whose names `is_wanted` accepts.
    pub(crate) async fn add_saved(&mut self, library: &Library, is_wanted: impl Fn(&str) -> bool) {
        let items = library.list(Kind::Report).await.unwrap_or_else(|error| {
            self.error = Some(error);
            Vec::new()
        });
        let mut reports = Vec::new();
        for item in items {
            if !is_wanted(&item.name) || self.has(&item.name) {
                continue;
            }
            let file = item.name.clone();
            let text = item.text.as_ref().map_err(|damage| vec![Problem::from_message(damage.to_string())]);
            match text.and_then(|text| Report::read(&item.name, text)) {
                Ok(report) => reports.push(Report { saved: Some(item), ..report }),
                Err(problems) => self.broken.push(Broken { file, problems, saved: Some(item) }),
            }
        }
        reports.sort_by_cached_key(|report| report.title.to_lowercase());
        self.reports.splice(..0, reports);
    }

    fn add_broken(&mut self, file: String, problems: Vec<Problem>) {
        self.broken.push(Broken { file, problems, saved: None });
    }

    /// Reads the files and the built-in reports whose names `is_wanted` accepts.
    pub(crate) fn load(folder: Option<&Path>, is_wanted: &dyn Fn(&str) -> bool) -> ReportCatalog {
        let mut catalog = ReportCatalog::default();
        if let Some(folder) = folder {
            catalog.add_folder(folder, is_wanted);
        }
        for (name, text) in SHIPPED {
            if !is_wanted(name) || catalog.has(name) {
                continue;
            }
            match Report::read(name, text) {
                Ok(report) => catalog.reports.push(Report { is_built_in: true, ..report }),
                Err(problems) => catalog.add_broken(format!("{name}.toml"), problems),
            }
        }
        catalog
    }

    fn add_folder(&mut self, folder: &Path, is_wanted: &dyn Fn(&str) -> bool) {
        let mut refuse = |why: String| self.add_broken(folder.display().to_string(), vec![Problem::from_message(why)]);
        let files = match files_in(folder) {
            Ok(files) => files,
            Err(error) => return refuse(format!("the directory cannot be read: {error}")),
        };
        if files.len() > FILES_MAX {
            refuse(format!("has more than {FILES_MAX} files: the rest are ignored"));
        }
        for path in files.into_iter().take(FILES_MAX).filter(|path| is_wanted(&name_of(path))) {
            let file = path.display().to_string();
            let reports = ReportFile::read(&path).map_or_else(|why| vec![(name_of(&path), Err(why))], |it| it.reports);
            for (name, text) in reports {
                match text.map_err(|problem| vec![problem]).and_then(|text| Report::read(&name, &text)) {
                    Ok(report) => self.reports.push(Report { file: Some(file.clone()), ..report }),
                    Err(problems) if is_rule_file(&path) => self.add_broken(name, problems),
                    Err(problems) => self.add_broken(file.clone(), problems),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_shipped_report_is_one() {
        let catalog = ReportCatalog::from_folder(None);
        assert_eq!(catalog.broken, []);
        assert_eq!(catalog.reports.len(), SHIPPED.len());
        assert!(catalog.reports.iter().all(|report| !report.answers.is_empty() && report.is_built_in));
    }

    #[test]
    fn the_owners_folder_is_read_each_time_and_its_mistakes_are_named() {
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
        write("mine.toml", "title = \"Mine\"\nsql = \"select 1\"\n");
        write("notes.txt", "no report");
        let catalog = ReportCatalog::from_folder(Some(folder.path()));
        assert_eq!(
            (catalog.reports[0].title.as_str(), catalog.reports[0].file.is_some(), catalog.broken.len()),
            ("Mine", true, 0)
        );
        write("mine.toml", "title = \"Mine\"\n\nsqll = \"select 1\"\n");
        write("unique-users.toml", "title = \"Ours\"\nsql = \"select 2\"\n");
        let catalog = ReportCatalog::from_folder(Some(folder.path()));
        let Broken { file, problems, .. } = &catalog.broken[0];
        assert!(file.ends_with("mine.toml"));
        let problems: Vec<String> = problems.iter().map(Problem::to_string).collect();
        assert_eq!(problems[0], "line 1, sql: is required");
        assert!(problems[1].starts_with("line 3, sqll: unknown key"), "{problems:?}");
        assert_eq!(
            catalog
                .reports
                .iter()
                .filter(|report| report.name == "unique-users")
                .map(|report| report.title.as_str())
                .collect::<Vec<_>>(),
            ["Ours"]
        );
        let catalog = ReportCatalog::from_folder(Some(&folder.path().join("nowhere")));
        assert_eq!((catalog.broken.len(), catalog.reports.len()), (1, SHIPPED.len()), "the others are still there");
    }
}
