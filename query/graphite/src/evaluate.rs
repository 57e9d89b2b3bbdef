//! Evaluates targets into series. The evaluator finds the series that paths such as `a.*` match, fetches all their
//! points in one scan, and calls the functions innermost first. Some functions cause further fetches, for example of
//! an earlier range.
use super::budget::Budget;
use super::events;
use super::fetch::{Lives, Points, Span, fetch};
use super::functions::{self, Args, Context, Read, RequestState, Spec, Value};
use super::names::{FIND_HOURS, INDEXED_HOURS_MAX, Names};
use super::rows::{MetricSource, OfEngine};
use super::series::Series;
use super::tags::Tagged;
use super::target::{self, Call, Expression};
use super::tree::{Leaf, Tree};
use futures::FutureExt;
use futures::future::BoxFuture;
use metlog_read::error::{Error, ErrorKind};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;

/// The maximum number of series in one fetch, before functions are applied.
const LEAVES_MAX: usize = 20_000;
/// The maximum number of extra reads that the functions of one request can ask for: of other time ranges, other targets
/// or events.
const READS_MAX: usize = 64;
/// Maximum nesting of calls, including those of targets that functions build.
const DEPTH_MAX: usize = 64;

/// The cache key of a fetch.
///
/// Its parts are the start and end of the range, the `step_range`, whether series without values are kept, and the
/// path, which is a pattern such as `a.*`. The `step_range` is the length of time for which the step between points is
/// chosen. It is part of the key because the same range can be fetched with different steps.
type Key = (i64, i64, i64, bool, String);

/// What changes while a request is evaluated.
#[derive(Default)]
struct State {
    fetched: HashMap<Key, Vec<Series>>,
    /// How many extra reads have been made, of at most [`READS_MAX`].
    reads: usize,
    budget: Budget,
    /// What Graphite's functions remember between calls, such as the running totals of the function `stacked`. It is
    /// moved into each call's `Args`, and back afterwards.
    request: RequestState,
}

/// The time range, template variables and nesting depth with which an expression is evaluated.
#[derive(Clone, Copy)]
struct Scope<'s> {
    context: &'s Context,
    templates: &'s [(String, String)],
    /// The number of calls that enclose the expression.
    depth: usize,
}

/// Evaluates the targets of one request.
pub(crate) struct Evaluator<'r> {
    /// Runs the SQL for names and events.
    pub(super) rows: &'r dyn MetricSource,
    /// Scans series.
    engine: &'r OfEngine,
    pub(super) names: &'r Names,
    pub(super) lives: Lives,
    /// The request's values for template variables.
    pub(super) templates: Vec<(String, String)>,
    state: Mutex<State>,
}

fn mistake(message: impl ToString) -> Error {
    Error::new(ErrorKind::Request, message.to_string())
}

impl<'r> Evaluator<'r> {
    /// Creates an evaluator with an empty cache and an unused budget.
    pub(crate) fn new(
        rows: &'r dyn MetricSource,
        engine: &'r OfEngine,
        names: &'r Names,
        lives: Lives,
        templates: Vec<(String, String)>,
    ) -> Evaluator<'r> {
        Evaluator { rows, engine, names, lives, templates, state: Mutex::default() }
    }

    /// Evaluates the targets, and returns all their series in one list. Blank targets are skipped.
    ///
    /// # Errors
    /// [`ErrorKind::Request`] if a target is invalid, and any error from a query.
    pub(crate) async fn targets(&self, context: &Context, targets: &[String]) -> Result<Vec<Series>, Error> {
        let targets = targets.iter().filter(|target| !target.trim().is_empty());
        let expressions = targets.map(|target| parse(target)).collect::<Result<Vec<_>, _>>()?;
        let scope = Scope { context, templates: &self.templates, depth: 0 };
        Ok(self.all(scope, expressions.iter().collect()).await?.into_iter().flatten().collect())
    }

    /// Fetches the paths of all expressions together, and returns one list of series per expression.
    async fn all(&self, scope: Scope<'_>, expressions: Vec<&Expression>) -> Result<Vec<Vec<Series>>, Error> {
        let mut paths = Vec::new();
        expressions.iter().for_each(|expression| target::paths(expression, scope.templates, &mut paths));
        self.prefetch(scope.context, paths).await?;
        let mut all = Vec::new();
        for expression in expressions {
            match self.evaluate(scope, expression).await? {
                Value::Series(series) => all.push(series),
                _ => return Err(mistake("a target must be a path or a call that returns series")),
            }
        }
        Ok(all)
    }

    /// Returns trees that together have every series of `paths` with a point in the range. A series can be in several,
    /// and the first has its latest step.
    async fn trees(&self, context: &Context, paths: &[String]) -> Result<Vec<Arc<Tree>>, Error> {
        let Lives { idle_after_seconds, kept_gauge_seconds } = self.lives;
        // Look for names before the range too, because a series still has points for `idle_after` after its last row.
        // If series without values in the range are to be kept, their names can only be found outside it. Then look
        // `FIND_HOURS` before and after the range, which is as far as `/metrics/find` looks by default.
        let remembered =
            if context.keeps_empty { idle_after_seconds.max(FIND_HOURS * 3_600) } else { idle_after_seconds };
        let first = context.from - remembered;
        let last = if context.keeps_empty { context.now.min(context.until + remembered) } else { context.until };

        let hour = |seconds: i64| seconds.div_euclid(3_600);
        let last_hour = hour(last.min(context.now + 3_600));
        let hours = hour(first).min(last_hour)..=last_hour;
        let gauges_since = hour(context.from - kept_gauge_seconds);
        if let Some(tree) = self.names.narrowed_tree(self.engine, paths, hours, gauges_since).await? {
            return Ok(vec![Arc::new(tree)]);
        }

        let first_indexed = first.max(context.until.min(context.now) - INDEXED_HOURS_MAX * 3_600);
        let mut trees = vec![self.names.tree_for(paths, self.rows, first_indexed, last, context.now).await?];
        if first < first_indexed {
            trees.push(self.names.older(self.rows, first, first_indexed, context.now).await?);
        }
        let of_gauges = Vec::from_iter(paths.iter().filter(|path| may_match_gauges(path)).cloned());
        if kept_gauge_seconds > remembered && !of_gauges.is_empty() {
            let gauges = self.names.of_kept_gauges();
            trees.push(
                gauges.tree_for(&of_gauges, self.rows, context.from - kept_gauge_seconds, first, context.now).await?,
            );
        }
        Ok(trees)
    }

    /// Looks up the paths that are not yet cached, fetches their points in one scan, and caches the series.
    async fn prefetch(&self, context: &Context, mut paths: Vec<String>) -> Result<(), Error> {
        paths.sort_unstable();
        paths.dedup();
        paths.retain(|path| !self.state.lock().fetched.contains_key(&key(context, path.clone())));
        if paths.is_empty() {
            return Ok(());
        }
        let trees = self.trees(context, &paths).await?;
        let mut found: Vec<(String, Vec<Leaf>)> = Vec::new();
        for path in paths {
            let mut leaves = Vec::new();
            for tree in &trees {
                leaves.extend(leaves_in(tree, &path)?);
            }
            found.push((path, leaves));
        }
        let mut leaves: Vec<Leaf> = found.iter().flat_map(|(_, leaves)| leaves.iter().cloned()).collect();
        leaves.sort_by(|a, b| a.key().cmp(&b.key()));
        leaves.dedup_by(|a, b| a.key() == b.key());
        if leaves.len() > LEAVES_MAX {
            let message = format!("the targets match more than {LEAVES_MAX} series; narrow them");
            return Err(Error::new(ErrorKind::Limit, message));
        }
        let span = Span {
            from: context.from,
            until: context.until,
            now: context.now,
            lives: self.lives,
            step_range: context.step_range,
        };
        // A *leaf* is one statistic of one series, such as a counter's rate. `fetch` omits the leaves without values.
        let mut points = fetch(self.engine, &leaves, span, self.names.naming().names_hosts()).await?;
        if context.keeps_empty {
            leaves.retain(|leaf| !points.contains_key(&leaf.path));
            points.extend(leaves.iter().filter_map(|leaf| Some((leaf.path.clone(), span.nulls(leaf)?))));
        }
        let mut state = self.state.lock();
        for (path, mut leaves) in found {
            leaves.sort_by(|a, b| a.path.cmp(&b.path));
            leaves.dedup_by(|a, b| a.path == b.path);
            let series = leaves.iter().filter_map(|leaf| Some(series(&path, leaf, points.get(&leaf.path)?)));
            let mut series: Vec<Series> = series.collect();
            series.sort_by(|a, b| a.name.cmp(&b.name));
            state.budget.cache(&series)?;
            state.fetched.insert(key(context, path), series);
        }
        Ok(())
    }

    fn evaluate<'e>(&'e self, scope: Scope<'e>, expression: &'e Expression) -> BoxFuture<'e, Result<Value, Error>> {
        let Scope { context, templates, .. } = scope;
        async move {
            match expression {
                Expression::Integer(number) => Ok(Value::Integer(*number)),
                Expression::Float(number) => Ok(Value::Float(*number)),
                Expression::Text(text) => Ok(Value::Text(text.clone())),
                Expression::Boolean(truth) => Ok(Value::Boolean(*truth)),
                Expression::None => Ok(Value::None),
                Expression::Path(path) => {
                    // An argument that is just `$name` becomes the template variable's number or text, rather than a
                    // path.
                    let own = path.strip_prefix('$').and_then(|name| templates.iter().find(|(key, _)| key == name));
                    match own {
                        Some((_, value)) => Ok(value.parse().map_or_else(|_| Value::Text(value.clone()), Value::Float)),
                        None => self.fetched(context, target::replaced(path, templates)).await,
                    }
                }
                Expression::Template(inner, own) => {
                    let merged = target::merged(own, &self.templates);
                    self.evaluate(Scope { templates: &merged, depth: scope.depth + 1, ..scope }, inner).await
                }
                Expression::Call(call) if call.function == "seriesByTag" => {
                    self.fetched(context, call.raw.clone()).await
                }
                Expression::Call(call) => self.call(scope, call).await,
            }
        }
        .boxed()
    }

    async fn fetched(&self, context: &Context, path: String) -> Result<Value, Error> {
        self.prefetch(context, vec![path.clone()]).await?;
        let mut state = self.state.lock();
        let mut found = state.fetched.get(&key(context, path)).cloned().unwrap_or_default();
        let factor = state.request.x_files_factor.unwrap_or(context.x_files_factor);
        found.iter_mut().for_each(|series| series.x_files_factor = factor);
        let mark = state.budget.mark();
        state.budget.hold(mark, &found)?;
        Ok(Value::Series(found))
    }

    async fn call(&self, scope: Scope<'_>, call: &Call) -> Result<Value, Error> {
        let spec = functions::find(&call.function).ok_or_else(|| unknown(&call.function))?;
        if scope.depth >= DEPTH_MAX {
            return Err(Error::new(ErrorKind::Limit, format!("calls are nested more than {DEPTH_MAX} deep")));
        }
        // A function such as `divideSeriesLists` pairs two lists by position. Its arguments must keep their series
        // without values, or the other series would shift into the wrong pairs.
        let keeps_empty = scope.context.keeps_empty || call.pairs_by_position();
        let context = &Context { keeps_empty, ..scope.context.clone() };
        let mark = self.state.lock().budget.mark();
        let scope = Scope { context, depth: scope.depth + 1, ..scope };
        if call.pairs_by_position() {
            let mut paths = Vec::new();
            call.arguments.iter().for_each(|argument| target::paths(argument, scope.templates, &mut paths));
            self.prefetch(context, paths).await?;
        }
        let mut by_place = Vec::new();
        let mut by_name = Vec::new();
        for argument in &call.arguments {
            by_place.push(self.evaluate(scope, argument).await?);
        }
        for (name, argument) in &call.named {
            by_name.push((name.clone(), self.evaluate(scope, argument).await?));
        }
        let mut args = spec.bind(by_place, by_name)?;
        self.check_room(spec, &args)?;
        // Some functions need their first argument again over another range, as `timeShift` does.
        if let Some(again) = spec.again
            && let Some(other) = again(scope.context, &args).map_err(|why| spec.failed(why))?
        {
            args.again = self.read(scope, spec, call, vec![Read::Range(other)]).await?.pop();
        }
        if let Some(reads) = spec.reads {
            let reads = reads(scope.context, &args).map_err(|why| spec.failed(why))?;
            args.reads = self.read(scope, spec, call, reads).await?;
            self.check_room(spec, &args)?;
        }
        let mut state = self.state.lock();
        let x_files_factor = state.request.x_files_factor.unwrap_or(scope.context.x_files_factor);
        args.request = std::mem::take(&mut state.request);
        let result = spec.call(&Context { x_files_factor, ..scope.context.clone() }, &mut args)?;
        state.request = args.request;
        state.budget.hold(mark, &result)?;
        Ok(Value::Series(result))
    }

    /// Rejects a call in advance if its result could exceed the memory budget. A result grows when the function pads
    /// all series to the length of the longest, or adds its arguments to each series' name.
    fn check_room(&self, spec: &Spec, args: &Args) -> Result<(), Error> {
        let state = self.state.lock();
        let count = args.all_series().count();
        if spec.aligns_series() {
            let longest = args.all_series().map(|series| series.values.len()).max().unwrap_or_default();
            let total: usize = args.all_series().map(|series| series.values.len()).sum();
            state.budget.check_room(count * longest - total)?;
        }
        state.budget.check_text(count, args.text_bytes())
    }

    /// Performs a function's extra reads, and returns the series of each. All [`Read::Target`] reads are fetched
    /// together, and count as one towards [`READS_MAX`].
    fn read<'e>(
        &'e self,
        scope: Scope<'e>,
        spec: &'e Spec,
        call: &'e Call,
        reads: Vec<Read>,
    ) -> BoxFuture<'e, Result<Vec<Vec<Series>>, Error>> {
        async move {
            let mut targets = Vec::new();
            let mut found = Vec::new();
            for read in reads {
                match read {
                    Read::Target(target) => targets.push(parse(&target)?),
                    Read::Range(context) => {
                        let named = call.named.iter().find(|(name, _)| name == spec.first_parameter());
                        let first = call.arguments.first().or(named.map(|(_, argument)| argument));
                        self.count_read()?;
                        // The function `stacked` keeps running totals for the whole request. Set these aside, because
                        // the argument is evaluated a second time here, and must not be added to them again.
                        let stacks = std::mem::take(&mut self.state.lock().request.stacks);
                        found.extend(self.all(Scope { context: &context, ..scope }, Vec::from_iter(first)).await?);
                        self.state.lock().request.stacks = stacks;
                    }
                    Read::Events(tags) => {
                        self.count_read()?;
                        found.push(vec![
                            events::count(self.rows, scope.context.from, scope.context.until, &tags).await?,
                        ]);
                    }
                }
            }
            if !targets.is_empty() {
                self.count_read()?;
                found.extend(self.all(scope, targets.iter().collect()).await?);
            }
            Ok(found)
        }
        .boxed()
    }

    fn count_read(&self) -> Result<(), Error> {
        let mut state = self.state.lock();
        state.reads += 1;
        if state.reads > READS_MAX {
            let message = format!("more than {READS_MAX} calls need data from other time ranges or targets");
            return Err(Error::new(ErrorKind::Limit, message));
        }
        Ok(())
    }
}

/// False if a path plainly lies in the namespace of another kind of metric.
fn may_match_gauges(path: &str) -> bool {
    let others = ["stats.counters.", "stats_counts.", "stats.timers.", "stats.sets."];
    path.contains("gauges") || !others.iter().any(|namespace| path.contains(namespace))
}

fn leaves_in(tree: &Tree, path: &str) -> Result<Vec<Leaf>, Error> {
    if path.starts_with("seriesByTag(") {
        return Ok(Tagged::of_call(path).map_err(mistake)?.find(tree));
    }
    Ok(tree.find(path, LEAVES_MAX).map_err(mistake)?.into_iter().filter_map(|found| found.leaf).collect())
}

fn key(context: &Context, path: String) -> Key {
    // A missing `step_range` means the range's own length. Fill that in, so that equal fetches get the same key.
    (context.from, context.until, context.step_range.unwrap_or(context.until - context.from), context.keeps_empty, path)
}

/// Parses a target, and checks that its functions exist before anything is read.
fn parse(target: &str) -> Result<Expression, Error> {
    let expression = target::parse(target).map_err(|error| mistake(format!("target `{}`: {error}", shown(target))))?;
    check(&expression)?;
    Ok(expression)
}

/// Shortens a long target for an error message.
fn shown(target: &str) -> String {
    let end = target.floor_char_boundary(200);
    if end < target.len() { format!("{}…", &target[..end]) } else { target.to_owned() }
}

fn unknown(name: &str) -> Error {
    let mut names: Vec<&str> = functions::all().map(|spec| spec.name).chain(["seriesByTag", "template"]).collect();
    names.sort_unstable();
    mistake(format!("unknown function `{}`; available: {}", shown(name), names.join(", ")))
}

/// Checks that every called function exists.
fn check(expression: &Expression) -> Result<(), Error> {
    match expression {
        Expression::Template(inner, _) => check(inner),
        Expression::Call(call) if call.function == "seriesByTag" => Ok(()),
        Expression::Call(call) => {
            functions::find(&call.function).ok_or_else(|| unknown(&call.function))?;
            let named = call.named.iter().map(|(_, argument)| argument);
            call.arguments.iter().chain(named).try_for_each(check)
        }
        _ => Ok(()),
    }
}

fn series(expression: &str, leaf: &Leaf, (start, step, values): &Points) -> Series {
    let end = start + step * values.len() as i64;
    let made = Series::new(leaf.path.clone(), (*start, end, *step), values.clone());
    Series { expression: expression.to_owned(), ..made }
}
