package dynamodb

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/cluster/dynamotable/item"
	"github.com/rondodb/rondo/cluster/dynamotable/schema"
	"github.com/rondodb/rondo/httpapi/kv"
	"github.com/rondodb/rondo/quorum/request"
)

// maxGlobalIndexes is DynamoDB's limit. It applies only when indexes are added, because a stored table may
// have more.
const maxGlobalIndexes = 20

// tableOptions holds the parameters that CreateTable and UpdateTable share.
type tableOptions struct {
	TableName            string
	AttributeDefinitions []attributeDefinition
	throughput
	BillingMode               string
	TableClass                string
	DeletionProtectionEnabled *bool
	SSESpecification          *sseSpecification

	// This can only be disabled.
	StreamSpecification *struct {
		StreamEnabled  bool
		StreamViewType string
	}
}

// applyTo overwrites the settings that are given.
func (o *tableOptions) applyTo(definition *schema.Table) error {
	if stream := o.StreamSpecification; stream != nil && (stream.StreamEnabled || stream.StreamViewType != "") {
		return item.Errorf("StreamSpecification is not supported: %s", streamsAdvice)
	}
	if o.SSESpecification != nil {
		definition.WantsEncryption = o.SSESpecification.Enabled
	}

	if o.BillingMode != "" && o.BillingMode != definition.BillingMode {
		definition.BillingMode = o.BillingMode
		definition.Capacity.ResetBilling()
		for i := range definition.Indexes {
			definition.Indexes[i].Capacity.ResetBilling()
		}
	}
	definition.Class = cmp.Or(o.TableClass, definition.Class)
	if o.DeletionProtectionEnabled != nil {
		definition.DeletionProtection = *o.DeletionProtectionEnabled
	}
	return o.throughput.applyTo(&definition.Capacity)
}

type createTableInput struct {
	tableOptions
	KeySchema              []keySchemaElement
	LocalSecondaryIndexes  []localIndexDefinition
	GlobalSecondaryIndexes []globalIndexDefinition
	Tags                   []tag
	ResourcePolicy         string
}

// parse returns the schema of the new table.
func (in *createTableInput) parse() (*schema.Table, error) {
	if in.ResourcePolicy != "" {
		return nil, item.Errorf("ResourcePolicy is not supported: %s", policyAdvice)
	}
	types, err := attributeTypes(in.AttributeDefinitions)
	if err != nil {
		return nil, err
	}
	definition := &schema.Table{BillingMode: schema.Provisioned}
	definition.AssignIdentity()
	definition.Key, err = parseKeySchema(in.KeySchema, types)
	if err := cmp.Or(err, in.applyTo(definition), addTags(definition, in.Tags)); err != nil {
		return nil, err
	}
	definition.Indexes, err = in.parseIndexes(types)
	if err != nil {
		return nil, err
	}
	if len(definition.KeyAttributes()) != len(types) {
		return nil, item.InvalidParameterf("Number of attributes in KeySchema does not exactly match number of attributes defined in AttributeDefinitions: define only the key attributes of the table and its indexes")
	}
	return definition, definition.Check()
}

func (in *createTableInput) parseIndexes(types map[string]string) ([]schema.Index, error) {
	if isEmptyList(in.LocalSecondaryIndexes) || isEmptyList(in.GlobalSecondaryIndexes) {
		return nil, item.InvalidParameterf("a list of secondary indexes must not be empty: omit it instead")
	}
	if len(in.GlobalSecondaryIndexes) > maxGlobalIndexes {
		return nil, item.InvalidParameterf("GlobalSecondaryIndex count exceeds the per-table limit of %d", maxGlobalIndexes)
	}
	var indexes []schema.Index
	for i := range in.LocalSecondaryIndexes {
		index, err := in.LocalSecondaryIndexes[i].parse(types)
		if err != nil {
			return nil, err
		}
		indexes = append(indexes, index)
	}
	for i := range in.GlobalSecondaryIndexes {
		index, err := in.GlobalSecondaryIndexes[i].parse(types)
		if err != nil {
			return nil, err
		}
		indexes = append(indexes, index)
	}
	return indexes, nil
}

// isEmptyList reports whether a list was given, but has no elements.
func isEmptyList[T any](list []T) bool { return list != nil && len(list) == 0 }

func (x *operationCall) createTable() error {
	var input createTableInput
	if err := x.decodeInput(&input); err != nil {
		return err
	}
	name, err := tableNameOf(input.TableName)
	if err != nil {
		return err
	}
	x.Bucket = name
	definition, err := input.parse()
	if err := cmp.Or(err, x.checkEncryption(input.SSESpecification)); err != nil {
		return err
	}
	if err := x.addTable(name, definition); err != nil {
		return err
	}
	return x.sendJSON(object{"TableDescription": x.describe(name, definition)})
}

// addTable has the members agree on a new table.
func (x *operationCall) addTable(name string, definition *schema.Table) error {
	if err := kv.CheckWritable(x.config.Node); err != nil {
		return err
	}

	// Libraries create their table at every start, and continue if it exists. That takes no more than
	// the permission to describe it.
	if err := x.checkTableIsMissing(name); err != nil {
		return err
	}
	if err := x.admitTableChange(name); err != nil {
		return err
	}

	return x.config.Buckets.Update(x.ctx, name, func(current request.Bucket) (request.Bucket, error) {
		switch {
		case current.Table != "":
			return current, tableExistsError(name)
		case !isUnconfigured(current):
			return current, newError(resourceInUse, api.CodeConflict, "%s is a bucket with settings of its own: use another name, or delete the bucket with DELETE /v1/buckets/%[1]s?drop=true (rondo buckets drop)", name)
		}
		return definition.ApplyTo(current, nil)
	})
}

func tableExistsError(name string) *typedError {
	return newError(resourceInUse, api.CodeConflict, "Table already exists: %s", name)
}

// checkTableIsMissing returns an error if a table exists, or may exist, and the user may know that.
func (x *operationCall) checkTableIsMissing(name string) error {
	if !x.CanSeeBucket(name) {
		return nil
	}
	if !x.User.IsAllowed(auth.Manage, name, "") { // otherwise the attempt to create it finds out
		if err := x.confirmIfMissing(name); err != nil {
			return err
		}
	}
	if _, settings := x.config.Buckets.Resolve(name); settings.Table != "" {
		return tableExistsError(name)
	}
	return nil
}

// admitTableChange must succeed before any change of a table is proposed.
func (x *operationCall) admitTableChange(name string) error {
	if err := cmp.Or(x.CheckManageAccess(name), kv.CheckWritable(x.config.Node)); err != nil {
		return err
	}
	return x.Hooks.RequireAudit()
}

// isUnconfigured reports whether a bucket has the default settings, apart from the replication factor.
// That can be set only before the table is created.
func isUnconfigured(settings request.Bucket) bool {
	settings.N = request.DefaultBucket.N
	return settings == request.DefaultBucket
}

// changeTable has the members agree on a change of a table's schema, and returns the new schema. change
// is applied to the schema that the change replaces, so concurrent changes are never lost.
func (x *operationCall) changeTable(nameOrARN string, change func(*schema.Table) error) (*schema.Table, error) {
	var changed *schema.Table
	err := x.changeSettings(nameOrARN, func(definition *schema.Table, _ *request.Bucket) error {
		changed = definition
		return change(definition)
	})
	return changed, err
}

// changeSettings is changeTable for a change that may also concern the other settings of the bucket.
func (x *operationCall) changeSettings(nameOrARN string, change func(*schema.Table, *request.Bucket) error) error {
	t, err := x.openTable(nameOrARN)
	if err != nil {
		return err
	}
	if err := x.admitTableChange(t.name); err != nil {
		return err
	}

	return x.config.Buckets.Update(x.ctx, t.name, func(current request.Bucket) (request.Bucket, error) {
		definition, err := schema.Decode(current.Table)
		if err != nil || definition.ID != t.ID {
			return current, noSuchTableError(t.name)
		}
		if definition.IsRestoring() {
			return current, newError(resourceInUse, api.CodeConflict, "Attempt to change a resource which is still in use: %s", x.whyIncomplete(t))
		}
		obsolete := definition.FieldIndexes()
		updated := current
		if err := change(definition, &updated); err != nil {
			return current, err
		}
		updated, err = definition.ApplyTo(updated, obsolete)
		if err != nil {
			return current, err
		}
		kv.NoteSettingsChange(x.Call, current, updated)
		return updated, nil
	})
}

type updateTableInput struct {
	tableOptions
	GlobalSecondaryIndexUpdates []indexUpdate
	ReplicaUpdates              json.RawMessage
}

type indexUpdate struct {
	Create *globalIndexDefinition
	Delete *struct{ IndexName string }
	Update *struct {
		IndexName string
		throughput
	}
}

func (x *operationCall) updateTable() error {
	var input updateTableInput
	if err := x.decodeInput(&input); err != nil {
		return err
	}
	if err := cmp.Or(input.check(), x.checkEncryption(input.SSESpecification)); err != nil {
		return err
	}
	definition, err := x.changeTable(input.TableName, input.change)
	if err != nil {
		return err
	}

	// The change has been made, so the response must not depend on a search that could fail.
	description := x.describe(x.Bucket, definition)
	for _, update := range input.GlobalSecondaryIndexUpdates {
		if update.Create != nil {
			description.markBackfilling(update.Create.IndexName)
		}
	}
	return x.sendJSON(object{"TableDescription": description})
}

func (in *updateTableInput) check() error {
	if in.ReplicaUpdates != nil && string(in.ReplicaUpdates) != "null" {
		return item.Errorf("ReplicaUpdates is not supported: %s", replicasAdvice)
	}
	changesBilling := in.BillingMode != "" || in.throughput != throughput{} || in.TableClass != ""
	changesOptions := in.DeletionProtectionEnabled != nil || in.StreamSpecification != nil || in.SSESpecification != nil
	if !changesBilling && !changesOptions && len(in.GlobalSecondaryIndexUpdates) == 0 {
		return item.Errorf("At least one of ProvisionedThroughput, BillingMode, UpdateStreamEnabled, GlobalSecondaryIndexUpdates or SSESpecification or ReplicaUpdates is required: UpdateTable needs at least one setting or index to change")
	}

	createsAndDeletes := 0
	for _, update := range in.GlobalSecondaryIndexUpdates {
		actions := []bool{update.Create != nil, update.Delete != nil, update.Update != nil}
		if len(slices.DeleteFunc(actions, func(given bool) bool { return !given })) != 1 {
			return item.Errorf("each element of GlobalSecondaryIndexUpdates must have one of Create, Update and Delete")
		}
		if update.Update == nil {
			createsAndDeletes++
		}
	}
	if createsAndDeletes > 1 {
		return newError(limitExceeded, api.CodeInvalidArgument, "Subscriber limit exceeded: one UpdateTable can create or delete only one index")
	}
	return nil
}

func (in *updateTableInput) change(definition *schema.Table) error {
	before := definition.Encode()
	if in.BillingMode == schema.PayPerRequest && definition.BillingMode != schema.PayPerRequest {
		definition.SwitchedToPayPerRequest = schema.Now()
	}
	if in.TableClass != "" && in.TableClass != definition.Class {
		definition.ClassChanged = schema.Now()
	}

	types, err := attributeTypes(in.AttributeDefinitions)
	if err := cmp.Or(err, in.applyTo(definition)); err != nil {
		return err
	}
	for _, attribute := range definition.KeyAttributes() {
		if given, defined := types[attribute.Name]; defined && given != attribute.Type {
			return item.Errorf("the key attribute %q has type %s, and cannot be redefined as %s", attribute.Name, attribute.Type, given)
		}
	}
	for _, update := range in.GlobalSecondaryIndexUpdates {
		if err := update.applyTo(definition, types); err != nil {
			return err
		}
	}
	if definition.Encode() == before {
		return in.rejectUnchangedThroughput()
	}
	return nil
}

// rejectUnchangedThroughput returns the error, if any, for a request that changes nothing. Settings other
// than the provisioned throughput may be repeated.
func (in *updateTableInput) rejectUnchangedThroughput() error {
	if in.ProvisionedThroughput != nil {
		return item.Errorf("The provisioned throughput for the table will not change. The requested value equals the current value")
	}
	for _, update := range in.GlobalSecondaryIndexUpdates {
		if update.Update != nil && update.Update.ProvisionedThroughput != nil {
			return item.Errorf("The provisioned throughput for the index %s will not change. The requested value equals the current value", update.Update.IndexName)
		}
	}
	return nil
}

func (u *indexUpdate) applyTo(definition *schema.Table, types map[string]string) error {
	if u.Create != nil {
		if definition.Index(u.Create.IndexName) != nil {
			return item.Errorf("Attempting to create an index which already exists: %s", u.Create.IndexName)
		}
		if definition.GlobalIndexCount() >= maxGlobalIndexes {
			return newError(limitExceeded, api.CodeInvalidArgument, "Subscriber limit exceeded: a table can have %d global secondary indexes; delete one first", maxGlobalIndexes)
		}
		index, err := u.Create.parse(types)
		index.Backfilled = true
		definition.Indexes = append(definition.Indexes, index)
		return err
	}

	var name string
	if u.Update != nil {
		name = u.Update.IndexName
	} else {
		name = u.Delete.IndexName
	}
	index := definition.Index(name)
	if index == nil || index.Local {
		return newError(resourceNotFound, api.CodeKeyNotFound, "Requested resource not found: the table has no global secondary index %.60q", name)
	}
	if u.Update != nil {
		if u.Update.throughput == (throughput{}) {
			return item.InvalidParameterf("the Update of the index %s needs ProvisionedThroughput, OnDemandThroughput or WarmThroughput", name)
		}
		return u.Update.applyTo(&index.Capacity)
	}
	definition.Indexes = slices.DeleteFunc(definition.Indexes, func(index schema.Index) bool { return index.Name == name })
	return nil
}

// openNamedTable opens the table of an operation whose only parameter is TableName.
func (x *operationCall) openNamedTable() (*table, error) {
	var input struct{ TableName string }
	if err := x.decodeInput(&input); err != nil {
		return nil, err
	}
	return x.openTable(input.TableName)
}

func (x *operationCall) deleteTable() error {
	t, err := x.openNamedTable()
	if err != nil {
		return err
	}
	if err := x.admitTableChange(t.name); err != nil {
		return err
	}
	err = x.config.Buckets.Drop(x.ctx, t.name, func(current request.Bucket) error {
		definition, err := schema.Decode(current.Table)
		if err != nil || definition.ID != t.ID { // another request has deleted it, and the name may be in use again
			return noSuchTableError(t.name)
		}
		if definition.DeletionProtection {
			return item.Errorf("Resource cannot be deleted as it is currently protected against deletion: disable DeletionProtectionEnabled of %s with UpdateTable first", t.name)
		}
		return nil
	})
	if err != nil {
		return err
	}
	description := summarize(t.name, t.Table)
	description.TableStatus = "DELETING"
	return x.sendJSON(object{"TableDescription": description})
}

func (x *operationCall) updateTimeToLive() error {
	var input struct {
		TableName               string
		TimeToLiveSpecification struct {
			Enabled       *bool
			AttributeName string
		}
	}
	if err := x.decodeInput(&input); err != nil {
		return err
	}
	wanted := input.TimeToLiveSpecification
	if wanted.Enabled == nil || wanted.AttributeName == "" {
		return item.Errorf("TimeToLiveSpecification needs Enabled and an AttributeName")
	}

	_, err := x.changeTable(input.TableName, func(definition *schema.Table) error {
		current := definition.TTLAttribute
		switch {
		case *wanted.Enabled && current == "":
			definition.TTLAttribute = wanted.AttributeName
		case current == "":
			return item.Errorf("TimeToLive is already disabled")
		case current != wanted.AttributeName:
			return item.Errorf("TimeToLive is active on a different AttributeName: %q", current)
		case *wanted.Enabled:
			return item.Errorf("TimeToLive is already enabled")
		default:
			definition.TTLAttribute = ""
		}
		return nil
	})
	if err != nil {
		return err
	}
	return x.sendJSON(object{"TimeToLiveSpecification": wanted})
}

func checkTableARN(arn string) error {
	if !strings.HasPrefix(arn, "arn:") || !strings.Contains(arn, ":table/") {
		return item.Errorf("Invalid TableArn: the ResourceArn is %.100q; use the TableArn that DescribeTable returns", arn)
	}
	return nil
}

func (x *operationCall) tagResource() error {
	var input struct {
		ResourceArn string
		Tags        []tag
	}
	if err := x.decodeInput(&input); err != nil {
		return err
	}
	return x.changeTags(input.ResourceArn, len(input.Tags), func(definition *schema.Table) error {
		return addTags(definition, input.Tags)
	})
}

func (x *operationCall) untagResource() error {
	var input struct {
		ResourceArn string
		TagKeys     []string
	}
	if err := x.decodeInput(&input); err != nil {
		return err
	}
	return x.changeTags(input.ResourceArn, len(input.TagKeys), func(definition *schema.Table) error {
		for _, key := range input.TagKeys {
			delete(definition.Tags, key)
		}
		return nil
	})
}

// changeTags applies a change of count tags, and sends the response.
func (x *operationCall) changeTags(arn string, count int, change func(*schema.Table) error) error {
	if err := checkTableARN(arn); err != nil {
		return err
	}
	if count == 0 {
		return item.Errorf("%s needs at least one tag", x.operation.Name)
	}
	if _, err := x.changeTable(arn, change); err != nil {
		return err
	}
	return x.sendJSON(object{})
}
