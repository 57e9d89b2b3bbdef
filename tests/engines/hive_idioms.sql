-- Queries that give the same rows in Hive and in metlog. The recipes of docs/guides/funnels.md are run after them.

-- Lists and maps as rows
select token, count(*) as n from messages lateral view explode(tokens) t as token group by token order by token;
select token, count(*) as n from messages lateral view outer explode(tokens) t as token
group by token order by token nulls first;
select k, count(distinct v) as n from messages lateral view explode(fields) f as k, v group by k order by k;
select count(*) as n, max(part) as last_part
from messages lateral view explode(tokens) t as token lateral view explode(split(fields['url'], '[/?]')) p as part;

-- Groups
select dt, type, count(*) as n from messages group by dt, type with rollup order by dt nulls first, type nulls first;
select dt, type, count(*) as n from messages group by dt, type with cube order by dt nulls first, type nulls first;
select dt, type, count(*) as n from messages group by dt, type grouping sets (dt, type, ())
order by dt nulls first, type nulls first;
select type, size(collect_set(fields['user'])) as users, size(collect_list(fields['user'])) as named,
  size(collect_set(fields['none'])) as nothing, concat_ws('-', collect_set(type)) as types
from messages group by type order by type;
-- The two estimate in different ways.
select percentile_approx(cast(fields['ms'] as double), 0.5) between 400 and 500 as is_middle from messages;

-- Texts
select size(tokens) as a, size(fields) as b, concat_ws(',', tokens) as c, array_contains(tokens, 'new') as d,
  fields['user'] rlike '^u\\d$' as e, payload not rlike 's1' as f, size(split(fields['user'], '1')) as g,
  regexp_extract(fields['url'], 'items/([0-9]+)', 1) as h, get_json_object(payload, '$.item.sku') as i,
  get_json_object(payload, '$.sizes[0]') as j, get_json_object(payload, '$.item') as k,
  parse_url(fields['url'], 'HOST') as l, parse_url(fields['url'], 'QUERY', 'page') as m,
  nvl(fields['user'], 'nobody') as n, unix_timestamp(`timestamp`) as seconds
from messages order by seconds limit 40;
select concat_ws('|', split('a.b..', '\\.')) as a, concat_ws('|', split(' a  b', ' +')) as b,
  size(split('', ',')) as c, concat_ws('|', split('ab', '')) as d, size(array(1, 2)) as e;
select get_json_object('{"a":[1,{"b":true}]}', '$.a[1].b') as a, get_json_object('x', '$.a') as b,
  get_json_object('{"a":null}', '$.a') as c, get_json_object('{"a":[1]}', '$.a[3]') as d,
  get_json_object('{"a":[1,"x"]}', '$.a') as e;
select part, parse_url('http://me@Shop.example:80/a%20b?qq=1&q=2#top', part) as whole,
  parse_url('http://a', part) as bare, parse_url('/a?to=b', part) as invalid
from (select explode(array('PROTOCOL', 'HOST', 'PATH', 'QUERY', 'REF', 'FILE', 'AUTHORITY', 'USERINFO')) as part) p
order by part;

-- Dates
select distinct dt, datediff(`timestamp`, '2026-02-27 23:59:59') as a, date_add(dt, 30) as b,
  date_sub(`timestamp`, 3) as c, unix_timestamp(dt, 'yyyy-MM-dd') as d
from messages where dt > date_sub('2026-03-04', 2) order by dt;
select unix_timestamp('1970-01-02 00:00:01') as a, unix_timestamp('soon') as b, date_add('2024-02-28', 2) as c,
  unix_timestamp('01/Jan/1970:14:00:05 +0100', 'dd/MMM/yyyy:HH:mm:ss Z') as d, datediff('soon', '2026-03-01') as e;
select year(`timestamp`) as a, quarter(dt) as b, month(dt) as c, day(`timestamp`) as d, dayofmonth(dt) as e,
  dayofweek(dt) as f, weekofyear(dt) as g, hour(`timestamp`) as h, minute(`timestamp`) as i, second(`timestamp`) as j,
  date(`timestamp`) as k, unix_timestamp(`timestamp`) as seconds
from messages order by seconds desc limit 40;
select year('soon') as a, hour('2026-03-04 05:06:07') as b, second('2026-03-04 05:06:07.9') as c,
  weekofyear('2027-01-01') as d, dayofweek('2026-03-01') as e, minute(timestamp('2026-03-04 05:06:07')) as f;

-- Conditions, padding and digests
select type, sum(if(fields['ms'] > 450, 1, 0)) as slow, count(if(isnull(fields['user']), 1, null)) as unnamed,
  sum(if(isnotnull(fields['user']), 1, 0)) as named, percentile(cast(fields['ms'] as bigint), 0.25) as quartile
from messages group by type order by type;
select lpad(fields['ms'], 4, '0') as a, rpad(fields['user'], 5, '.-') as b, lpad(hour(`timestamp`), 2, '0') as c,
  md5(fields['user']) as d, sha2(fields['url'], 256) as e, hex(type) as f, hex(cast(fields['ms'] as int)) as g,
  ucase(type) as h, lcase(ucase(type)) as i, locate('/', fields['url']) as j, locate('/', fields['url'], 9) as k,
  mid(type, 2, 2) as l, repeat(type, 2) as m, ceiling(cast(fields['ms'] as double) / 7) as n,
  sign(cast(fields['ms'] as double) - 450) as o, unix_timestamp(`timestamp`) as seconds
from messages order by seconds limit 40;
select lpad('hello', 2, '?') as a, rpad('héllo', 2, '?') as b, lpad('abc', 2, '') as c, repeat('ab', -1) as d,
  hex(-1) as e, sha2('a', 7) as f, locate('x', 'ab') as g, locate('a', 'ab', 0) as h, if(null, 1, 2) as i;
