package dynamodb

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/dynamotable/item"
	"github.com/rondodb/rondo/cluster/dynamotable/schema"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/quorum"
)

// tableSummary is the part of DynamoDB's TableDescription that a deleted table still has.
type tableSummary struct {
	TableName                 string
	TableArn                  string
	TableID                   string `json:"TableId"`
	TableStatus               string
	BillingModeSummary        object
	TableClassSummary         object `json:",omitempty"`
	DeletionProtectionEnabled bool
	ItemCount                 int64
	TableSizeBytes            int64
	throughputDescription
}

// tableDescription is DynamoDB's TableDescription.
type tableDescription struct {
	tableSummary
	CreationDateTime       float64
	AttributeDefinitions   []attributeDefinition
	KeySchema              []keySchemaElement
	LocalSecondaryIndexes  []indexDescription `json:",omitempty"`
	GlobalSecondaryIndexes []indexDescription `json:",omitempty"`
	SSEDescription         object             `json:",omitempty"`
	RestoreSummary         object             `json:",omitempty"`
}

type indexDescription struct {
	localIndexDefinition
	IndexArn       string
	IndexStatus    string `json:",omitempty"`
	Backfilling    bool   `json:",omitempty"`
	ItemCount      int64
	IndexSizeBytes int64
	throughputDescription
}

type throughputDescription struct {
	ProvisionedThroughput object             `json:",omitempty"`
	OnDemandThroughput    onDemandThroughput `json:",omitzero"`
	WarmThroughput        object             `json:",omitempty"`
}

func describeThroughput(capacity schema.Capacity) throughputDescription {
	warmRead, warmWrite := capacity.Warm()
	return throughputDescription{
		ProvisionedThroughput: object{"ReadCapacityUnits": capacity.Read, "WriteCapacityUnits": capacity.Write, "NumberOfDecreasesToday": 0},
		OnDemandThroughput:    onDemandThroughput{MaxReadRequestUnits: capacity.MaxRead, MaxWriteRequestUnits: capacity.MaxWrite},
		WarmThroughput:        object{"ReadUnitsPerSecond": warmRead, "WriteUnitsPerSecond": warmWrite, "Status": "ACTIVE"},
	}
}

// unixSeconds returns a time as DynamoDB's JSON has it.
func unixSeconds(t time.Time) float64 { return float64(t.UnixMilli()) / 1000 }

func summarize(name string, definition *schema.Table) tableSummary {
	summary := tableSummary{
		TableName:                 name,
		TableArn:                  arnPrefix + name,
		TableID:                   definition.ID,
		TableStatus:               "ACTIVE",
		BillingModeSummary:        object{"BillingMode": definition.BillingMode},
		DeletionProtectionEnabled: definition.DeletionProtection,
		throughputDescription:     describeThroughput(definition.Capacity),
	}
	if switched := definition.SwitchedToPayPerRequest; definition.BillingMode == schema.PayPerRequest || !switched.IsZero() {
		summary.BillingModeSummary["LastUpdateToPayPerRequestDateTime"] = unixSeconds(cmp.Or(switched, definition.Created))
	}
	if definition.Class != "" {
		summary.TableClassSummary = object{
			"TableClass":         definition.Class,
			"LastUpdateDateTime": unixSeconds(cmp.Or(definition.ClassChanged, definition.Created)),
		}
	}
	return summary
}

// describe returns the part of a description that follows from the schema.
func (x *operationCall) describe(name string, definition *schema.Table) *tableDescription {
	description := &tableDescription{
		tableSummary:     summarize(name, definition),
		CreationDateTime: unixSeconds(definition.Created),
		KeySchema:        formatKeySchema(&definition.Key),
	}
	if definition.WantsEncryption && x.config.EncryptedDisks {
		description.SSEDescription = object{"Status": "ENABLED"} // without an SSEType, because no KMS is involved
	}
	if restore := definition.Restore; restore.Source != "" {
		description.RestoreSummary = object{
			"SourceTableArn":    arnPrefix + restore.Source,
			"RestoreDateTime":   unixSeconds(restore.At),
			"RestoreInProgress": restore.InProgress,
		}
	}
	if definition.IsRestoring() {
		description.TableStatus = "CREATING"
	}
	for _, attribute := range definition.KeyAttributes() {
		description.AttributeDefinitions = append(description.AttributeDefinitions, attributeDefinition{attribute.Name, attribute.Type})
	}

	for _, index := range definition.Indexes {
		described := indexDescription{IndexArn: description.TableArn + "/index/" + index.Name}
		described.IndexName = index.Name
		described.KeySchema = formatKeySchema(&index.Key)
		described.Projection = projection{ProjectionType: index.Projection, NonKeyAttributes: index.Included}
		if index.Local {
			description.LocalSecondaryIndexes = append(description.LocalSecondaryIndexes, described)
			continue
		}
		described.IndexStatus = description.TableStatus
		described.throughputDescription = describeThroughput(index.Capacity)
		description.GlobalSecondaryIndexes = append(description.GlobalSecondaryIndexes, described)
	}
	return description
}

func (d *tableDescription) markBackfilling(indexName string) {
	for i := range d.GlobalSecondaryIndexes {
		if index := &d.GlobalSecondaryIndexes[i]; index.IndexName == indexName {
			index.IndexStatus = "CREATING"
			index.Backfilling = true
		}
	}
}

func (d *tableDescription) setSizes(sizes *tableSizes) {
	d.ItemCount = sizes.table.Keys
	d.TableSizeBytes = sizes.table.Bytes
	for _, indexes := range [][]indexDescription{d.LocalSecondaryIndexes, d.GlobalSecondaryIndexes} {
		for i := range indexes {
			size := sizes.indexes[indexes[i].IndexName]
			indexes[i].ItemCount = size.Keys
			indexes[i].IndexSizeBytes = size.Bytes
		}
	}
}

func (x *operationCall) describeTable() error {
	t, err := x.openNamedTable()
	if err != nil {
		return err
	}
	description := x.describe(t.name, t.Table)
	for i := range t.Indexes {
		building, err := x.isBuilding(t, &t.Indexes[i])
		if err != nil {
			return err
		}
		if building {
			description.markBackfilling(t.Indexes[i].Name)
		}
	}

	if x.CanSeeBucketStatistics(t.name) && !t.IsRestoring() {
		description.setSizes(x.measure(t))
	}
	return x.sendJSON(object{"Table": description})
}

// isBuilding reports whether too few nodes have built an index for it to be queried.
func (x *operationCall) isBuilding(t *table, index *schema.Index) (bool, error) {
	if _, built := t.builtIndexes.Load(index.Name); built || !index.Backfilled {
		return false, nil
	}
	// No item has an empty key, so this search reads nothing.
	_, err := x.config.Coordinator.List(x.ctx, t.bucketID, quorum.ListOptions{By: index.FieldIndex(), Is: []string{""}, Sparse: true, Limit: 1, Memory: &x.Memory})
	if hasCode(err, api.CodeIndexBuilding) {
		return true, nil
	}
	if err == nil {
		t.builtIndexes.Store(index.Name, true)
	}
	return false, err
}

func (x *operationCall) listTables() error {
	const maxLimit = 100
	input := struct {
		ExclusiveStartTableName string
		Limit                   int
	}{Limit: maxLimit}
	if err := x.decodeInput(&input); err != nil {
		return err
	}
	if err := item.CheckRange("Limit", input.Limit, 1, maxLimit); err != nil {
		return err
	}
	if start := input.ExclusiveStartTableName; start != "" {
		if err := schema.CheckName("table", start); err != nil {
			return err
		}
	}
	if x.config.Node.OutOfService() {
		return call.NotReadyError(x.config.Node)
	}

	names := []string{} // encoded as [], not as null
	for name, settings := range x.config.Buckets.All() {
		if settings.Table != "" && name > input.ExclusiveStartTableName && x.CanSeeBucket(name) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	if len(names) <= input.Limit {
		return x.sendJSON(object{"TableNames": names})
	}
	return x.sendJSON(object{"TableNames": names[:input.Limit], "LastEvaluatedTableName": names[input.Limit-1]})
}

func (x *operationCall) describeTimeToLive() error {
	t, err := x.openNamedTable()
	if err != nil {
		return err
	}
	description := object{"TimeToLiveStatus": "DISABLED"}
	if t.TTLAttribute != "" {
		description = object{"TimeToLiveStatus": "ENABLED", "AttributeName": t.TTLAttribute}
	}
	return x.sendJSON(object{"TimeToLiveDescription": description})
}

func (x *operationCall) listTagsOfResource() error {
	var input struct {
		ResourceArn string
		NextToken   string
	}
	if err := x.decodeInput(&input); err != nil {
		return err
	}
	if input.NextToken != "" {
		return item.Errorf("invalid NextToken: the first response has all tags")
	}
	if err := checkTableARN(input.ResourceArn); err != nil {
		return err
	}
	t, err := x.openTable(input.ResourceArn)
	if err != nil {
		return err
	}

	tags := []tag{} // encoded as [], not as null
	for _, key := range slices.Sorted(maps.Keys(t.Tags)) {
		tags = append(tags, tag{Key: key, Value: new(t.Tags[key])})
	}
	return x.sendJSON(object{"Tags": tags})
}

// describeEndpoints tells the client to keep using the address that it has used, which may be that of a
// load balancer.
func (x *operationCall) describeEndpoints() error {
	if err := x.decodeInput(&struct{}{}); err != nil {
		return err
	}
	return x.sendJSON(object{"Endpoints": []object{{"Address": x.Request.Host, "CachePeriodInMinutes": int(day.Minutes())}}})
}

// describeLimits reports the highest capacity that all clients can represent, because Rondo has no limit.
func (x *operationCall) describeLimits() error {
	if err := x.decodeInput(&struct{}{}); err != nil {
		return err
	}
	return x.sendJSON(object{
		"AccountMaxReadCapacityUnits":  math.MaxInt32,
		"AccountMaxWriteCapacityUnits": math.MaxInt32,
		"TableMaxReadCapacityUnits":    math.MaxInt32,
		"TableMaxWriteCapacityUnits":   math.MaxInt32,
	})
}
