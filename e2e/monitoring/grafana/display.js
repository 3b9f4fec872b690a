// What Grafana makes of numbers. Standard input: a JSON list of {panel, series: [[name, value], ...]}.
// Standard output: {shown: for each of them a list of {name, text, color}, known: the words that Grafana accepts}.
globalThis.navigator ??= { languages: ["en-US"] }; // Node.js has it from version 21
const data = require("@grafana/data");
const schema = require("@grafana/schema");

const theme = data.createTheme();
const colors = ["green", "orange", "red", "blue", "gray"];

function display({ panel, series }) {
  const frames = series.map(([name, value]) => {
    const config = { ...panel.fieldConfig.defaults, displayNameFromDS: name };
    const frame = data.toDataFrame({ fields: [{ name: "Value", type: "number", config, values: [value] }] });
    frame.fields[0].display = data.getDisplayProcessor({ field: frame.fields[0], theme });
    return frame;
  });
  const values = data.getFieldDisplayValues({
    data: frames,
    fieldConfig: panel.fieldConfig,
    reduceOptions: panel.options.reduceOptions ?? { calcs: ["last"] },
    replaceVariables: (text) => text,
    theme,
  });
  return values.map(({ display }) => ({
    name: display.title ?? "",
    text: data.formattedValueToString(display),
    color: colors.find((name) => theme.visualization.getColorByName(name) === display.color) ?? display.color,
  }));
}

const known = {
  unit: Object.keys(data.getValueFormatterIndex()),
  mode: ["FieldColorModeId", "StackingMode", "ThresholdsMode", "TooltipDisplayMode"].flatMap((name) =>
    Object.values(schema[name]),
  ),
  match: Object.values(schema.SpecialValueMatch),
  textMode: Object.values(schema.BigValueTextMode),
  colorMode: Object.values(schema.BigValueColorMode),
  graphMode: Object.values(schema.BigValueGraphMode),
  drawStyle: Object.values(schema.GraphDrawStyle),
  lineInterpolation: Object.values(schema.LineInterpolation),
  displayMode: Object.values(schema.LegendDisplayMode),
};

const asked = JSON.parse(require("fs").readFileSync(0, "utf8"));
console.log(JSON.stringify({ shown: asked.map(display), known }));
