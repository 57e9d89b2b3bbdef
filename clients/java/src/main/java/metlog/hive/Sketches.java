package metlog.hive;

import com.datadoghq.sketch.ddsketch.DDSketchWithExactSummaryStatistics;
import com.datadoghq.sketch.ddsketch.encoding.ByteArrayInput;
import com.datadoghq.sketch.ddsketch.encoding.GrowingByteArrayOutput;
import com.datadoghq.sketch.ddsketch.store.CollapsingLowestDenseStore;
import com.datadoghq.sketch.ddsketch.store.Store;
import java.io.IOException;
import org.apache.hadoop.hive.ql.metadata.HiveException;

/** Decodes, merges and queries the values of the {@code sketch} columns in the same way as metlog. */
final class Sketches {
  /** The number of bins above which metlog, too, collapses the lowest. */
  static final int BINS_MAX = 2048;

  /** Keeps a whole rank from being rounded up to the next one: 0.07 times 100 is a little more than 7 as a double. */
  private static final double RANK_TOLERANCE = 1e-14;

  private Sketches() {}

  /** Adds an encoded sketch to {@code merged}, which may be null, and returns the result. */
  static DDSketchWithExactSummaryStatistics merge(DDSketchWithExactSummaryStatistics merged, byte[] bytes)
      throws HiveException {
    DDSketchWithExactSummaryStatistics sketch = decode(bytes);
    if (merged == null) {
      return sketch;
    }
    try {
      merged.mergeWith(sketch);
    } catch (IllegalArgumentException error) {
      throw new HiveException("sketches of different accuracy cannot be merged", error);
    }
    return merged;
  }

  static byte[] encode(DDSketchWithExactSummaryStatistics sketch) throws HiveException {
    GrowingByteArrayOutput output = GrowingByteArrayOutput.withDefaultInitialCapacity();
    try {
      sketch.encode(output, false);
    } catch (IOException error) {
      throw new HiveException(error);
    }
    return output.trimmedCopy();
  }

  /** The smallest value that at least the share {@code q} of all values do not exceed. Null if the sketch is empty. */
  static Double quantile(byte[] bytes, double q) throws HiveException {
    if (!(q >= 0 && q <= 1)) {
      throw new HiveException("sketch_quantile: the second argument must be from 0 to 1, not " + q);
    }
    DDSketchWithExactSummaryStatistics exact = decode(bytes);
    if (exact.isEmpty()) {
      return null;
    }
    if (q == 0 || q == 1) {
      return q == 0 ? exact.getMinValue() : exact.getMaxValue();
    }
    double count = exact.getCount();
    double rank = Math.max(1, Math.ceil(q * count * (1 - RANK_TOLERANCE)));
    // The library rounds `share * (count - 1)` down and counts from 0, so aim at the middle of the wanted rank.
    return exact.getValueAtQuantile(rank >= count ? 1 : (rank - 0.5) / (count - 1));
  }

  private static DDSketchWithExactSummaryStatistics decode(byte[] bytes) throws HiveException {
    try {
      return DDSketchWithExactSummaryStatistics.decode(ByteArrayInput.wrap(bytes), Sketches::newStore);
    } catch (IOException | RuntimeException error) {
      throw new HiveException("not a sketch: " + error.getMessage(), error);
    }
  }

  private static Store newStore() {
    return new CollapsingLowestDenseStore(BINS_MAX);
  }
}
