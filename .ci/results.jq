# results: one object for each test and package in the JSON of go test, with its verdict and its events.

def did($action): any(.[]; .Action == $action);
def count($action): map(select(.Action == $action)) | length;
def verdict:
	if count("run") > count("pass") + count("skip") or did("fail") then "failed" # a crash leaves no verdict
	elif did("pass") then "passed"
	else "skipped" end;

# Go passes a test whose subtests are all skipped. Here it is skipped too, for the reason of its last subtest.
def skip_hollow:
	def name($depth): "\(.package) \(.test | split("/")[:$depth] | join("/"))";
	def depth: .test | split("/") | length;
	def parents: name(range(1; depth));
	map(select(.test)) as $tests
	| ($tests | map({(parents): true}) | add // {}) as $isParent
	| ($tests | map(select($isParent[name(depth)] | not))) as $leaves
	| ($leaves | map(select(.verdict != "skipped") | {(parents): true}) | add // {}) as $ran
	| ($leaves | map(select(.verdict == "skipped") | {(parents): .events}) | add // {}) as $skipped
	| map(if .test and .verdict == "passed" and $skipped[name(depth)] and ($ran[name(depth)] | not)
		then .verdict = "skipped" | .events = $skipped[name(depth)] else . end);

def results:
	[inputs | select(.Package)] | group_by([.Package, .Test])
	| map({package: .[0].Package, test: .[0].Test, verdict: verdict, events: .}) | skip_hollow;
