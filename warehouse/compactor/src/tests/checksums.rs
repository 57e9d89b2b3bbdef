//! Tests that checksums catch damage, and that merging never copies damage into an object with valid checksums.
use super::{Logger, Warehouse, messages, spans};
use crate::codec::{Codec, Parquet, prune_index};
use crate::error::Error;
use crate::{Mode, Settings};
use bytes::Bytes;
use metlog_catalog::storage::Storage;
use metlog_model::object_path::ObjectPath;
use metlog_model::table::Table;
use metlog_store::checksum::{Damage, Integrity, add_to_parquet, check_parquet, key_values, without_checksums};
use object_store::ObjectStoreExt;

async fn stored(warehouse: &Warehouse, key: &str) -> Bytes {
    warehouse.store.objects.get(&warehouse.store.path(key)).await.unwrap().bytes().await.unwrap()
}

fn flipped(object: &[u8], at: usize) -> Bytes {
    let mut object = object.to_vec();
    object[at] ^= 1;
    object.into()
}

#[tokio::test]
async fn an_original_with_a_flipped_bit_is_left_out_of_the_merge() {
    let warehouse = Warehouse::remote();
    warehouse.store(5, "app", &["first payload", "second payload", "third payload"]).await;
    let key = warehouse.keys("messages").await.remove(1);
    let original = stored(&warehouse, &key).await;
    let at = original.windows(6).position(|text| text == b"second").unwrap();
    warehouse.store.objects.put(&warehouse.store.path(&key), flipped(&original, at).into()).await.unwrap();
    warehouse.compactor(&Settings::default()).run(Mode::Complete).await.unwrap();
    assert_eq!(warehouse.glob("merged/messages", "payload").await, ["first payload", "third payload"]);
}

#[tokio::test]
async fn an_erasure_writes_checksums_keeps_key_values_and_refuses_damage() {
    let warehouse = Warehouse::remote();
    let time = warehouse.hours_ago(5);
    warehouse.store_rows(Table::Messages, messages(&[(time, "app", "kept"), (time, "secret", "erased")])).await;
    let key = warehouse.keys("messages").await.remove(0);
    let object = add_to_parquet(stored(&warehouse, &key).await, &[("metlog.note", "a")]).unwrap();
    let erase = |object| Parquet::new(1).erase(&ObjectPath::parse(&key).unwrap(), object, &Logger("secret"));
    let rest = erase(object.clone()).unwrap().object;
    assert_eq!(check_parquet(&rest), Ok(Integrity::Verified));
    assert!(key_values(&rest).unwrap().contains(&("metlog.note".into(), "a".into())));
    for at in (0..object.len()).step_by(37) {
        assert!(matches!(erase(flipped(&object, at)), Err(Error::Parquet(_))), "byte {at}");
    }

    warehouse.store_rows(Table::Spans, spans(time, &[(1, "a"), (2, "b")])).await;
    let path = metlog_model::trace_index::IndexPath::parse(&warehouse.keys("trace_index").await[0]).unwrap();
    let index = stored(&warehouse, &path.key()).await;
    let prune = |index| prune_index(&path, index, |entry| entry.trace.ends_with('1'));
    assert_eq!(check_parquet(&prune(index.clone()).unwrap().unwrap().0), Ok(Integrity::Verified));
    (0..index.len()).for_each(|at| assert!(prune(flipped(&index, at)).is_err(), "byte {at}"));
}

#[tokio::test]
async fn a_large_object_is_checked_in_pieces() {
    let warehouse = Warehouse::remote();
    warehouse.store(5, "app", &["a"]).await;
    let key = warehouse.keys("messages").await.remove(0);
    let small = without_checksums(&stored(&warehouse, &key).await).into_owned();
    let large = add_to_parquet([&vec![7; 17 << 20], &small[..]].concat(), &[]).unwrap();
    let storage = Storage::from(warehouse.store.clone());
    let check = async |object: Bytes| {
        warehouse.store.objects.put(&storage.path(&key), object.into()).await.unwrap();
        storage.check_parquet(&storage.head(&key).await.unwrap().unwrap()).await.unwrap()
    };
    assert_eq!(check(large.clone()).await, Ok(Integrity::Verified));
    assert_eq!(check(small.into()).await, Ok(Integrity::NoChecksum));
    assert_eq!(check(Bytes::new()).await, Err(Damage::NoFooter));
    for start in [0, 8 << 20, 16 << 20] {
        let damage = Damage::Mismatch { start, end: start + 8_192 };
        assert_eq!(check(flipped(&large, start as usize + 5)).await, Err(damage));
    }
}
