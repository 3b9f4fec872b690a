// Lays out the dashboard's panels on Grafana's grid. Frames, axes, lines, legends and tiles are Grafana's components.
import * as data from "@grafana/data";
import * as ui from "@grafana/ui";
import { createRoot } from "react-dom/client";

const theme = data.createTheme({ colors: { mode: "dark" } });
const common = { theme, timeZone: "utc", replaceVariables: (text) => text };
const [GAP, CELL, COLUMNS] = [8, 30, 24];

// Grafana applies only the options that a panel's plugin has registered.
function registry({ defaults, overrides }) {
  const ids = [
    ...Object.keys(defaults).filter((id) => id !== "custom"),
    ...Object.keys(defaults.custom ?? {}).map((id) => `custom.${id}`),
    ...overrides.flatMap((override) => override.properties.map(({ id }) => id)),
  ];
  const option = (id) => ({
    id,
    name: id,
    path: id.replace("custom.", ""),
    isCustom: id.startsWith("custom."),
    process: (value) => value,
    shouldApply: (field) => field.type === "number",
  });
  return new data.FieldConfigOptionsRegistry(() => [...new Set(ids)].map(option));
}

function frames({ series, fieldConfig }) {
  const frame = ({ name, times, values }) =>
    data.toDataFrame({
      fields: [
        { name: "Time", type: "time", values: times },
        { name: "Value", type: "number", values, config: { displayNameFromDS: name } },
      ],
    });
  const fieldConfigRegistry = registry(fieldConfig);
  return data.applyFieldOverrides({ ...common, data: series.map(frame), fieldConfig, fieldConfigRegistry });
}

function Tiles({ panel, ...size }) {
  const { fieldConfig, options } = panel;
  const { reduceOptions, wideLayout = true } = options;
  const look = { ...options, disableWideLayout: !wideLayout, theme };
  const values = data.getFieldDisplayValues({ ...common, data: frames(panel), fieldConfig, reduceOptions });
  return (
    <ui.VizRepeater
      {...size}
      source={panel}
      renderCounter={0}
      itemSpacing={3}
      autoGrid
      orientation={options.orientation}
      getValues={() => values}
      getAlignmentFactors={data.getDisplayValueAlignmentFactors}
      renderValue={({ value, ...tile }) => <ui.BigValue {...look} {...tile} value={value.display} />}
    />
  );
}

function Graph({ panel, from, to, ...size }) {
  if (!panel.series.length) return <p style={{ textAlign: "center" }}>No data</p>;
  const range = { from: data.dateTime(from), to: data.dateTime(to) };
  const legend = { calcs: [], ...panel.options.legend };
  const timeRange = { ...range, raw: range };
  return <ui.TimeSeries {...size} frames={frames(panel)} timeRange={timeRange} timeZone="utc" legend={legend} />;
}

function Panel({ panel, from, to }) {
  const { x, y, w, h } = panel.gridPos;
  const column = (innerWidth - GAP) / COLUMNS;
  const place = { position: "absolute", left: GAP + x * column, top: GAP + y * (CELL + GAP) };
  if (panel.type === "row") return <h5 style={{ ...place, padding: 4 }}>{panel.title}</h5>;
  const Body = { stat: Tiles, timeseries: Graph }[panel.type];
  const size = { width: w * column - GAP, height: h * (CELL + GAP) - GAP };
  return (
    <div style={place}>
      <ui.PanelChrome title={panel.title} padding={panel.type === "stat" ? "none" : "md"} {...size}>
        {(width, height) => <Body {...{ panel, from, to, width, height }} />}
      </ui.PanelChrome>
    </div>
  );
}

const root = createRoot(document.body.appendChild(document.createElement("div")));
window.show = ({ name, panels, from, to }) =>
  root.render(
    <data.ThemeContext.Provider value={theme}>
      <ui.GlobalStyles />
      {panels.map((panel) => (
        <Panel key={`${name} ${panel.id}`} {...{ panel, from, to }} />
      ))}
    </data.ThemeContext.Provider>,
  );
