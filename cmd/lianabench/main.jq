# Writes docs/results/main.json from the reports of the main benchmarks. The target main-results runs it.

def rounded: . * 100 | round / 100;

# ratio is the throughput of a report's first target, relative to the fastest target that matches a pattern. It also
# records the version of that target.
def ratio($pattern):
  . as $report
  | .loads[0] as $load
  | if ($load.cells | any(.errors > 0)) or $load.rounds < 15
    then error("\(.command): a call has failed, or there are fewer than 15 rounds")
    else . end
  | [$load.ratios[] | (.name | split(" / ")) as [$first, $other]
      | select($first == $load.cells[0].label and ($other | test($pattern)))
      | {other: $other, rate}]
  | (min_by(.rate.median) // error("\($report.command): no target matches \($pattern)"))
  | .other as $other
  | (.rate | map_values(rounded)) + {against: ($report.systems[] | select(.name == $other).settings[0])};

# Each report is named after its file.
([inputs | {(input_filename | split("/")[-1] | rtrimstr(".json")): .}] | add) as $reports
| def ratios($pattern): map_values($reports[.] | ratio($pattern));
  {example: "example", whole_example: "whole-example", app: "app", write: "write"} as $one_node
| {
  description: "The main runs of docs/benchmarks.md, as ratios of throughput within a round.",
  commit: $commit,
  workloads: {
    example: "Spring example",
    whole_example: "With daily views",
    app: "Simple like service",
    write: "Likes",
    counters: "INCR",
    pipelined: "INCR, pipelined"
  },
  comparisons: [
    {title: "One node vs. PostgreSQL", ratios: ($one_node | ratios("^postgres"))},
    {
      title: "One node vs. Valkey or Redis",
      ratios: ($one_node + {counters: "counters", pipelined: "pipelines"} | ratios("^(valkey|redis)-fsync"))
    },
    {
      title: "Three replicas vs. PostgreSQL",
      ratios: ({example: "example-replicated", app: "app-replicated", write: "replicated"} | ratios("^postgres"))
    }
  ]
}
