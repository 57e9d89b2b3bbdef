package metlog.hive;

import org.apache.hadoop.hive.ql.exec.Description;
import org.apache.hadoop.hive.ql.exec.UDFArgumentException;
import org.apache.hadoop.hive.ql.metadata.HiveException;
import org.apache.hadoop.hive.ql.udf.generic.GenericUDF;
import org.apache.hadoop.hive.serde2.io.DoubleWritable;
import org.apache.hadoop.hive.serde2.objectinspector.ObjectInspector;
import org.apache.hadoop.hive.serde2.objectinspector.PrimitiveObjectInspector;
import org.apache.hadoop.hive.serde2.objectinspector.primitive.BinaryObjectInspector;
import org.apache.hadoop.hive.serde2.objectinspector.primitive.PrimitiveObjectInspectorFactory;
import org.apache.hadoop.hive.serde2.objectinspector.primitive.PrimitiveObjectInspectorUtils;
import org.apache.hadoop.hive.serde2.objectinspector.primitive.PrimitiveObjectInspectorUtils.PrimitiveGrouping;

/** The function {@code sketch_quantile(sketch, q)}. */
@Description(name = "sketch_quantile", value = "_FUNC_(sketch, q) - the quantile q, from 0 to 1, of a sketch's samples")
public final class SketchQuantile extends GenericUDF {
  private transient PrimitiveObjectInspector sketchInput;
  private transient PrimitiveObjectInspector quantileInput;

  @Override
  public ObjectInspector initialize(ObjectInspector[] arguments) throws UDFArgumentException {
    if (arguments.length != 2
        || !isNullOr(PrimitiveGrouping.BINARY_GROUP, arguments[0])
        || !isNullOr(PrimitiveGrouping.NUMERIC_GROUP, arguments[1])) {
      throw new UDFArgumentException("sketch_quantile takes a binary sketch and a number from 0 to 1");
    }
    sketchInput = (PrimitiveObjectInspector) arguments[0];
    quantileInput = (PrimitiveObjectInspector) arguments[1];
    return PrimitiveObjectInspectorFactory.writableDoubleObjectInspector;
  }

  private static boolean isNullOr(PrimitiveGrouping expected, ObjectInspector argument) {
    if (!(argument instanceof PrimitiveObjectInspector)) {
      return false;
    }
    PrimitiveGrouping group =
        PrimitiveObjectInspectorUtils.getPrimitiveGrouping(((PrimitiveObjectInspector) argument).getPrimitiveCategory());
    return group == expected || group == PrimitiveGrouping.VOID_GROUP;
  }

  @Override
  public Object evaluate(DeferredObject[] arguments) throws HiveException {
    Object sketch = arguments[0].get();
    Object q = arguments[1].get();
    if (sketch == null || q == null) {
      return null;
    }
    byte[] bytes = ((BinaryObjectInspector) sketchInput).getPrimitiveJavaObject(sketch);
    Double value = Sketches.quantile(bytes, PrimitiveObjectInspectorUtils.getDouble(q, quantileInput));
    return value == null ? null : new DoubleWritable(value);
  }

  @Override
  public String getDisplayString(String[] arguments) {
    return getStandardDisplayString("sketch_quantile", arguments);
  }
}
