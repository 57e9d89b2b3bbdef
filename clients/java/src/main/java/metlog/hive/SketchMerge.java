package metlog.hive;

import com.datadoghq.sketch.ddsketch.DDSketchWithExactSummaryStatistics;
import org.apache.hadoop.hive.ql.exec.Description;
import org.apache.hadoop.hive.ql.exec.UDFArgumentException;
import org.apache.hadoop.hive.ql.metadata.HiveException;
import org.apache.hadoop.hive.ql.parse.SemanticException;
import org.apache.hadoop.hive.ql.udf.generic.AbstractGenericUDAFResolver;
import org.apache.hadoop.hive.ql.udf.generic.GenericUDAFEvaluator;
import org.apache.hadoop.hive.serde2.objectinspector.ObjectInspector;
import org.apache.hadoop.hive.serde2.objectinspector.primitive.BinaryObjectInspector;
import org.apache.hadoop.hive.serde2.objectinspector.primitive.PrimitiveObjectInspectorFactory;
import org.apache.hadoop.hive.serde2.typeinfo.TypeInfo;
import org.apache.hadoop.hive.serde2.typeinfo.TypeInfoFactory;
import org.apache.hadoop.io.BytesWritable;

/** The aggregate {@code sketch_merge(sketch)}. */
@Description(name = "sketch_merge", value = "_FUNC_(sketch) - merges sketches into one; null if there is none")
public final class SketchMerge extends AbstractGenericUDAFResolver {
  @Override
  public GenericUDAFEvaluator getEvaluator(TypeInfo[] arguments) throws SemanticException {
    if (arguments.length != 1 || !arguments[0].equals(TypeInfoFactory.binaryTypeInfo)) {
      throw new UDFArgumentException("sketch_merge takes one binary argument");
    }
    return new Evaluator();
  }

  /** Rows, partial results and the result are all encoded sketches, so every phase does the same. */
  public static final class Evaluator extends GenericUDAFEvaluator {
    private transient BinaryObjectInspector input;

    @AggregationType(estimable = true)
    static final class Buffer extends AbstractAggregationBuffer {
      DDSketchWithExactSummaryStatistics merged;

      /** Hive flushes its groups by this size in bytes. */
      @Override
      public int estimate() {
        return Sketches.BINS_MAX * Double.BYTES;
      }
    }

    @Override
    public ObjectInspector init(Mode mode, ObjectInspector[] arguments) throws HiveException {
      super.init(mode, arguments);
      input = (BinaryObjectInspector) arguments[0];
      return PrimitiveObjectInspectorFactory.writableBinaryObjectInspector;
    }

    @Override
    public AggregationBuffer getNewAggregationBuffer() {
      return new Buffer();
    }

    @Override
    public void reset(AggregationBuffer buffer) {
      ((Buffer) buffer).merged = null;
    }

    @Override
    public void iterate(AggregationBuffer buffer, Object[] arguments) throws HiveException {
      merge(buffer, arguments[0]);
    }

    @Override
    public void merge(AggregationBuffer buffer, Object sketch) throws HiveException {
      if (sketch != null) {
        Buffer state = (Buffer) buffer;
        state.merged = Sketches.merge(state.merged, input.getPrimitiveJavaObject(sketch));
      }
    }

    @Override
    public Object terminatePartial(AggregationBuffer buffer) throws HiveException {
      return terminate(buffer);
    }

    @Override
    public Object terminate(AggregationBuffer buffer) throws HiveException {
      DDSketchWithExactSummaryStatistics merged = ((Buffer) buffer).merged;
      return merged == null ? null : new BytesWritable(Sketches.encode(merged));
    }
  }
}
