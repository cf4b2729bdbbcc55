"""Uses DynamoDB's API through boto3, as an application does.

The Go test beside this directory runs it. To run it against "rondo dev":

    export AWS_ACCESS_KEY_ID=local AWS_SECRET_ACCESS_KEY=local AWS_DEFAULT_REGION=local
    ENDPOINT=http://localhost:7070 python3 test_boto3.py

Except for class Differences, every test expects what DynamoDB itself does.
"""

import contextlib
import datetime
import os
import pathlib
import re
import sys
import time
import unittest
import uuid
import zlib
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal

import boto3
from boto3.dynamodb.conditions import Attr, Key
from boto3.dynamodb.types import Binary
from botocore.config import Config
from botocore.exceptions import ClientError

# Without validation in the client, invalid requests reach the node.
SETTINGS = {"endpoint_url": os.environ["ENDPOINT"], "config": Config(parameter_validation=False)}
resource = boto3.resource("dynamodb", **SETTINGS)
client = boto3.client("dynamodb", **SETTINGS)

PATIENCE = 120  # seconds
WAITER = {"Delay": 0.1, "MaxAttempts": PATIENCE * 10}


def unique_name():
    return "boto3-" + uuid.uuid4().hex[:12]


def key_schema(*names):
    return [{"AttributeName": n, "KeyType": kind} for n, kind in zip(names, ["HASH", "RANGE"])]


def definitions(**types):
    return [{"AttributeName": name, "AttributeType": kind} for name, kind in types.items()]


def index(name, *keys, projection="ALL", include=None):
    projected = {"ProjectionType": projection}
    if include:
        projected["NonKeyAttributes"] = include
    return {"IndexName": name, "KeySchema": key_schema(*keys), "Projection": projected}


def create_table(**options):
    """Creates a table with the keys pk (a string) and sk (a number), unless options differ."""
    defaults = {
        "TableName": unique_name(),
        "KeySchema": key_schema("pk", "sk"),
        "AttributeDefinitions": definitions(pk="S", sk="N"),
        "BillingMode": "PAY_PER_REQUEST",
    }
    table = resource.create_table(**{**defaults, **options})
    table.wait_until_exists(WaiterConfig=WAITER)
    return table


def fill(table, items):
    with table.batch_writer() as batch:
        for item in items:
            batch.put_item(Item=item)


def pages(operation, table, **request):
    paginator = table.meta.client.get_paginator(operation)
    return list(paginator.paginate(TableName=table.name, **request))


def all_items(operation, table, **request):
    return [item for page in pages(operation, table, **request) for item in page["Items"]]


def set_time_to_live(table, attribute, enabled):
    specification = {"AttributeName": attribute, "Enabled": enabled}
    client.update_time_to_live(TableName=table.name, TimeToLiveSpecification=specification)


def wait_until(condition):
    deadline = time.monotonic() + PATIENCE
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError("the condition never became true")
        time.sleep(0.1)


def setUpModule():
    """Creates the table that most tests share. Each of them uses keys of its own."""
    global shared
    shared = create_table(
        AttributeDefinitions=definitions(pk="S", sk="N", color="S", weight="N", label="B"),
        GlobalSecondaryIndexes=[
            index("by-color", "color", "weight", projection="INCLUDE", include=["note"])
        ],
        LocalSecondaryIndexes=[index("by-label", "pk", "label", projection="KEYS_ONLY")],
    )


class Case(unittest.TestCase):
    maxDiff = None

    def setUp(self):
        self.pk = self.id()
        self.key = {"pk": self.pk, "sk": 1}
        self.raw_key = {"pk": {"S": self.pk}, "sk": {"N": "1"}}

    def put(self, **attributes):
        shared.put_item(Item={**self.key, **attributes})

    def get(self, **request):
        return shared.get_item(Key=self.key, **request).get("Item")

    def update(self, expression, returns="ALL_NEW", **values):
        request = {"Key": self.key, "UpdateExpression": expression, "ReturnValues": returns}
        if values:
            request["ExpressionAttributeValues"] = {":" + name: v for name, v in values.items()}
        return shared.update_item(**request).get("Attributes")

    @contextlib.contextmanager
    def fails(self, error_type="ValidationException", message="."):
        with self.assertRaises(ClientError) as caught:
            yield caught
        response = caught.exception.response
        self.assertEqual(response["Error"]["Code"], error_type, response["Error"])
        self.assertRegex(response["Error"]["Message"], message)
        self.assertEqual(response["ResponseMetadata"]["HTTPStatusCode"], 400)
        self.assertEqual(response["ResponseMetadata"]["RetryAttempts"], 0)


class Items(Case):
    def test_every_type(self):
        values = {
            "strings": ["", "\0", "\0B", 'é"\\\n\u2028<😀>'],
            "numbers": [0, -1, Decimal("9" * 38), Decimal("1e-128")],
            "binaries": [Binary(b""), Binary(bytes(range(256)))],
            "sets": [{"a", ""}, {1, Decimal("2.5")}, {Binary(b"\0"), Binary(b"\xff")}],
            "others": [True, False, None, [], {}, ["\0SS", "a"], {"a.b": {"c": [[1]]}}],
        }
        self.put(**values)
        self.assertEqual(self.get(ConsistentRead=True), {**self.key, **values})

    def test_numbers_are_normalized(self):
        for sent, stored in [("01.50", "1.5"), ("1E+2", "100"), ("-0", "0"), ("5e-3", "0.005")]:
            client.put_item(TableName=shared.name, Item={**self.raw_key, "n": {"N": sent}})
            item = client.get_item(TableName=shared.name, Key=self.raw_key)["Item"]
            self.assertEqual(item["n"], {"N": stored})

    def test_missing_item(self):
        self.assertIsNone(self.get())
        self.assertNotIn("Attributes", shared.delete_item(Key=self.key, ReturnValues="ALL_OLD"))

    def test_projection(self):
        self.put(a={"b": [1, 2, 3], "c": 4}, d=5)
        self.assertEqual(self.get(ProjectionExpression="a.b[2], a.b[0]"), {"a": {"b": [1, 3]}})
        self.assertEqual(self.get(ProjectionExpression="nothing"), {})
        self.assertEqual(self.get(AttributesToGet=["d"]), {"d": 5})

    def test_update_expressions(self):
        self.put(n=1, tags={"a", "b"}, history=[1], gone=True, doc={"x": 1})
        item = self.update(
            "SET history = list_append(history, :more), doc.y = doc.x - :step,"
            " born = if_not_exists(born, :step) REMOVE gone ADD n :step DELETE tags :a",
            more=[2],
            step=Decimal("0.1"),
            a={"a"},
        )
        want = {
            "n": Decimal("1.1"),
            "tags": {"b"},
            "history": [1, 2],
            "doc": {"x": 1, "y": Decimal("0.9")},
            "born": Decimal("0.1"),
        }
        self.assertEqual(item, {**self.key, **want})

    def test_return_values(self):
        for returns, want in {
            "NONE": None,
            "ALL_OLD": {**self.key, "a": 1, "b": 1},
            "ALL_NEW": {**self.key, "a": 2, "b": 1},
            "UPDATED_OLD": {"a": 1},
            "UPDATED_NEW": {"a": 2},
        }.items():
            self.put(a=1, b=1)
            self.assertEqual(self.update("SET a = :two", returns, two=2), want, returns)

    def test_conditions(self):
        item = {**self.key, "n": 5, "s": "hello", "tags": {"a"}, "list": [1, {"x": None}]}
        shared.put_item(Item=item, ConditionExpression=Attr("pk").not_exists())
        for condition in [
            Attr("n").between(5, 6) & Attr("n").is_in([4, 5]),
            Attr("s").begins_with("he") & Attr("s").contains("ll") & Attr("s").size().eq(5),
            Attr("tags").contains("a") & Attr("list").contains(1),
            Attr("list[1].x").attribute_type("NULL") & Attr("nothing").ne(1),
            Attr("n").lt("text") | ~Attr("n").gt(5),
        ]:
            shared.put_item(Item=item, ConditionExpression=condition)
            with self.assertRaises(shared.meta.client.exceptions.ConditionalCheckFailedException):
                shared.delete_item(Key=self.key, ConditionExpression=~condition)
        self.assertEqual(self.get(), item)

    def test_legacy_parameters(self):
        shared.put_item(Item={**self.key, "n": 1}, Expected={"pk": {"Exists": False}})
        shared.update_item(
            Key=self.key,
            AttributeUpdates={"n": {"Action": "ADD", "Value": 2}},
            Expected={"n": {"ComparisonOperator": "LT", "AttributeValueList": [2]}},
        )
        found = shared.query(
            KeyConditions={"pk": {"ComparisonOperator": "EQ", "AttributeValueList": [self.pk]}},
            QueryFilter={"n": {"ComparisonOperator": "NOT_NULL"}},
        )
        self.assertEqual(found["Items"], [{**self.key, "n": 3}])

    def test_consumed_capacity(self):
        def units(response):
            self.assertEqual(response["ConsumedCapacity"]["TableName"], shared.name)
            return response["ConsumedCapacity"]["CapacityUnits"]

        total = {"ReturnConsumedCapacity": "TOTAL"}
        self.assertEqual(units(shared.put_item(Item={**self.key, "a": "x" * 4500}, **total)), 5)
        self.assertEqual(units(shared.get_item(Key=self.key, ConsistentRead=True, **total)), 2)
        self.assertEqual(units(shared.get_item(Key=self.key, **total)), 1)
        self.assertNotIn("ConsumedCapacity", shared.get_item(Key=self.key))

    def test_batches(self):
        keys = [{"pk": self.pk, "sk": n} for n in range(60)]
        fill(shared, keys)
        with shared.batch_writer() as batch:
            for key in keys[30:]:
                batch.delete_item(Key=key)
        response = resource.batch_get_item(RequestItems={shared.name: {"Keys": keys}})
        self.assertCountEqual(response["Responses"][shared.name], keys[:30])
        self.assertEqual(response["UnprocessedKeys"], {})


class Queries(Case):
    def test_key_conditions(self):
        numbers = [-100, Decimal("-1.5"), 0, Decimal("0.001"), 2, 10, Decimal("1e30")]
        fill(shared, [{"pk": self.pk, "sk": n} for n in numbers])
        for condition, want in [
            (Key("sk").eq(2), [2]),
            (Key("sk").lt(0), numbers[:2]),
            (Key("sk").lte(0), numbers[:3]),
            (Key("sk").gt(2), numbers[5:]),
            (Key("sk").gte(2), numbers[4:]),
            (Key("sk").between(-2, 2), numbers[1:5]),
        ]:
            for forward in [True, False]:
                items = all_items(
                    "query",
                    shared,
                    KeyConditionExpression=Key("pk").eq(self.pk) & condition,
                    ScanIndexForward=forward,
                    Limit=2,
                )
                self.assertEqual([item["sk"] for item in items], sorted(want, reverse=not forward))

    def test_limit_counts_items_before_the_filter(self):
        fill(shared, [{"pk": self.pk, "sk": n, "wanted": n == 3} for n in range(4)])
        got = pages(
            "query",
            shared,
            KeyConditionExpression=Key("pk").eq(self.pk),
            FilterExpression=Attr("wanted").eq(True),
            Select="COUNT",
            Limit=2,
        )
        self.assertEqual([(p["Count"], p["ScannedCount"]) for p in got], [(0, 2), (1, 2), (0, 0)])
        self.assertNotIn("Items", got[0])

    def test_page_ends_after_a_megabyte(self):
        fill(shared, [{"pk": self.pk, "sk": n, "data": "x" * 390_000} for n in range(5)])
        in_group = Key("pk").eq(self.pk)
        got = pages("query", shared, KeyConditionExpression=in_group, ProjectionExpression="sk")
        self.assertEqual([page["Count"] for page in got], [3, 2])
        got = pages("query", shared, KeyConditionExpression=in_group, Select="COUNT")
        self.assertEqual([page["Count"] for page in got], [5])  # it reads only the keys

    def test_global_index(self):
        items = [{"pk": str(n), "sk": 0, "color": self.pk, "weight": n // 3} for n in range(9)]
        fill(shared, [{**item, "note": "shown", "other": "hidden"} for item in items])
        self.put(color=self.pk)  # not in the index, because it has no weight
        request = {"IndexName": "by-color", "KeyConditionExpression": Key("color").eq(self.pk)}

        found = all_items("query", shared, Limit=2, ScanIndexForward=False, **request)
        self.assertCountEqual(found, [{**item, "note": "shown"} for item in items])
        self.assertEqual([item["weight"] for item in found], [2, 2, 2, 1, 1, 1, 0, 0, 0])
        self.assertCountEqual(shared.query(Limit=1, **request)["LastEvaluatedKey"], items[0].keys())
        mine = Attr("color").eq(self.pk)
        scanned = all_items("scan", shared, IndexName="by-color", FilterExpression=mine, Limit=4)
        self.assertCountEqual(scanned, found)

    def test_local_index(self):
        labels = [b"\x01", b"\x01\x00", b"\x01\xff", b"\x80"]
        fill(shared, [{"pk": self.pk, "sk": -n, "label": b, "x": n} for n, b in enumerate(labels)])
        request = {
            "IndexName": "by-label",
            "KeyConditionExpression": Key("pk").eq(self.pk) & Key("label").begins_with(b"\x01"),
            "ConsistentRead": True,
        }
        want = [{"pk": self.pk, "sk": -n, "label": b} for n, b in enumerate(labels[:3])]
        self.assertEqual(shared.query(**request)["Items"], want)
        fetched = shared.query(ProjectionExpression="x", **request)["Items"]
        self.assertEqual(fetched, [{"x": 0}, {"x": 1}, {"x": 2}])

    def test_parallel_scan(self):
        table = create_table()
        items = [{"pk": str(n % 40), "sk": n} for n in range(120)]
        fill(table, items)

        def scan(segment):
            return all_items("scan", table, Segment=segment, TotalSegments=5, Limit=7)

        with ThreadPoolExecutor(5) as pool:
            segments = list(pool.map(scan, range(5)))
        self.assertCountEqual([item for segment in segments for item in segment], items)
        self.assertGreater(sum(1 for segment in segments if segment), 1)


class Tables(Case):
    def test_life_cycle(self):
        throughput = {"ReadCapacityUnits": 3, "WriteCapacityUnits": 4}
        table = create_table(BillingMode="PROVISIONED", ProvisionedThroughput=throughput)
        table.reload()
        self.assertEqual(table.table_status, "ACTIVE")
        self.assertEqual(table.key_schema, key_schema("pk", "sk"))
        self.assertEqual(table.provisioned_throughput["WriteCapacityUnits"], 4)
        self.assertEqual(table.item_count, 0)
        age = datetime.datetime.now(datetime.timezone.utc) - table.creation_date_time
        self.assertLess(abs(age), datetime.timedelta(hours=1))
        with self.fails("ResourceInUseException"):
            create_table(TableName=table.name)

        listed = client.get_paginator("list_tables").paginate(Limit=2).build_full_result()
        self.assertEqual(listed["TableNames"], sorted(set(listed["TableNames"])))
        self.assertIn(table, list(resource.tables.all()))

        table.put_item(Item=self.key)
        self.assertEqual(table.delete()["TableDescription"]["TableStatus"], "DELETING")
        table.wait_until_not_exists(WaiterConfig=WAITER)
        again = create_table(
            TableName=table.name,
            KeySchema=key_schema("id"),
            AttributeDefinitions=definitions(id="B"),
        )
        self.assertEqual(again.scan()["Items"], [])

    def test_index_of_existing_items(self):
        table = create_table()
        fill(table, [{"pk": "a", "sk": 1, "n": 5}, {"pk": "b", "sk": 1, "n": "5"}])
        table.update(
            AttributeDefinitions=definitions(n="N"),
            GlobalSecondaryIndexUpdates=[{"Create": index("by-n", "n")}],
        )

        def is_built():
            table.reload()
            return table.global_secondary_indexes[0]["IndexStatus"] == "ACTIVE"

        wait_until(is_built)
        request = {"IndexName": "by-n", "KeyConditionExpression": Key("n").eq(5)}
        self.assertEqual(table.query(**request)["Items"], [{"pk": "a", "sk": 1, "n": 5}])

        table.update(GlobalSecondaryIndexUpdates=[{"Delete": {"IndexName": "by-n"}}])
        with self.fails():
            table.query(**request)

    def test_tags(self):
        arn = shared.table_arn
        tags = [{"Key": "a", "Value": "1"}, {"Key": "b", "Value": ""}]
        client.tag_resource(ResourceArn=arn, Tags=tags)
        client.untag_resource(ResourceArn=arn, TagKeys=["a"])
        self.assertEqual(client.list_tags_of_resource(ResourceArn=arn)["Tags"], tags[1:])

    def test_point_in_time_recovery(self):
        table = create_table()
        restore = {"SourceTableName": table.name, "TargetTableName": unique_name()}
        with self.fails("PointInTimeRecoveryUnavailableException"):
            client.restore_table_to_point_in_time(**restore, UseLatestRestorableTime=True)
        client.update_continuous_backups(
            TableName=table.name,
            PointInTimeRecoverySpecification={"PointInTimeRecoveryEnabled": True},
        )
        table.put_item(Item=self.key)
        written = datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(seconds=1)

        def latest():
            backups = client.describe_continuous_backups(TableName=table.name)
            recovery = backups["ContinuousBackupsDescription"]["PointInTimeRecoveryDescription"]
            return recovery["LatestRestorableDateTime"]

        wait_until(lambda: latest() > written)
        table.delete_item(Key=self.key)
        response = client.restore_table_to_point_in_time(**restore, RestoreDateTime=written)
        self.assertTrue(response["TableDescription"]["RestoreSummary"]["RestoreInProgress"])
        restored = resource.Table(restore["TargetTableName"])
        restored.wait_until_exists(WaiterConfig=WAITER)
        self.assertEqual(restored.scan()["Items"], [self.key])

    def test_endpoints_and_limits(self):
        address = client.describe_endpoints()["Endpoints"][0]["Address"]
        self.assertEqual(address, SETTINGS["endpoint_url"].split("//")[1])
        self.assertGreater(client.describe_limits()["TableMaxReadCapacityUnits"], 0)


class Errors(Case):
    def test_missing_table(self):
        missing = resource.Table(unique_name())
        for call in [
            missing.load,
            missing.delete,
            missing.scan,
            lambda: missing.get_item(Key=self.key),
            lambda: missing.put_item(Item=self.key),
            lambda: missing.query(KeyConditionExpression=Key("pk").eq("a")),
            lambda: resource.batch_get_item(RequestItems={missing.name: {"Keys": [self.key]}}),
            lambda: client.describe_time_to_live(TableName=missing.name),
        ]:
            with self.fails("ResourceNotFoundException"):
                call()

    def test_invalid_items(self):
        for attributes in [
            {"pk": {"S": ""}},
            {"pk": {"N": "1"}},
            {"pk": {"S": "x" * 2049}},
            {"color": {"N": "1"}},
            {"color": {"S": ""}},
            {"a": {}},
            {"a": {"S": "a", "N": "1"}},
            {"a": {"N": "one"}},
            {"a": {"N": "1" * 39}},
            {"a": {"N": "1e126"}},
            {"a": {"NULL": False}},
            {"a": {"SS": []}},
            {"a": {"NS": ["1", "1.0"]}},
            {"a": {"S": "x" * 400 * 1024}},
        ]:
            with self.subTest(str(attributes)[:60]), self.fails():
                client.put_item(TableName=shared.name, Item={**self.raw_key, **attributes})
        self.assertIsNone(self.get())

    def test_invalid_updates(self):
        self.put(s="text")
        for expression, values in [
            ("SET", {}),
            ("SET a = :missing", {}),
            ("SET a = :v", {"v": 1, "unused": 2}),
            ("SET sk = :v", {"v": 2}),
            ("SET a = :v REMOVE a.b", {"v": 1}),
            ("SET a.b = :v", {"v": 1}),
            ("SET a = nothing", {}),
            ("SET a = s + :v", {"v": 1}),
            ("ADD s :v", {"v": 1}),
            ("SET color = :v", {"v": 1}),
        ]:
            with self.subTest(expression), self.fails():
                self.update(expression, **values)
        self.assertEqual(self.get(), {**self.key, "s": "text"})

    def test_invalid_reads(self):
        mine = {"KeyConditionExpression": Key("pk").eq(self.pk)}
        colored = {"KeyConditionExpression": Key("color").eq("red"), "IndexName": "by-color"}
        for call, request in [
            (shared.get_item, {"Key": {"pk": "a"}}),
            (shared.get_item, {"Key": {**self.key, "other": 1}}),
            (shared.query, {}),
            (shared.query, {"KeyConditionExpression": Key("sk").eq(1)}),
            (shared.query, {"KeyConditionExpression": Key("pk").gt("a")}),
            (shared.query, {"KeyConditionExpression": Key("pk").eq("a") & Key("sk").between(2, 1)}),
            (shared.query, {**mine, "FilterExpression": Attr("sk").eq(1)}),
            (shared.query, {**mine, "ExclusiveStartKey": {"pk": "other", "sk": 1}}),
            (shared.query, {**mine, "IndexName": "nothing"}),
            (shared.query, {**mine, "Limit": 0}),
            (shared.query, {**colored, "ConsistentRead": True}),
            (shared.query, {**colored, "Select": "ALL_ATTRIBUTES"}),
            (shared.scan, {"Segment": 0}),
            (shared.scan, {"Segment": 2, "TotalSegments": 2}),
        ]:
            with self.subTest(request), self.fails():
                call(**request)

    def test_invalid_batch_writes_nothing(self):
        def puts(*keys):
            return [{"PutRequest": {"Item": {"pk": self.pk, "sk": sk}}} for sk in keys]

        for requests in [[], puts(1, 1), puts(1, "text"), puts(*range(26))]:
            with self.subTest(len(requests)), self.fails():
                resource.batch_write_item(RequestItems={shared.name: requests})
        self.assertIsNone(self.get())

    def test_invalid_tables(self):
        for options in [
            {"TableName": "ab"},
            {"TableName": "a b c"},
            {"AttributeDefinitions": definitions(pk="S")},
            {"AttributeDefinitions": definitions(pk="S", sk="N", unused="S")},
            {"AttributeDefinitions": definitions(pk="S", sk="BOOL")},
            {"BillingMode": "PROVISIONED"},
            {"LocalSecondaryIndexes": [index("local", "sk", "pk")]},
            {"GlobalSecondaryIndexes": [index("twice", "sk"), index("twice", "pk")]},
        ]:
            with self.subTest(options), self.fails():
                create_table(**options)

    def test_responses_have_a_checksum_and_a_request_id(self):
        responses = []

        def record(http_response, **_):
            responses.append(http_response)

        self.put(large="é" * 100_000)
        client.meta.events.register("after-call", record)
        self.addCleanup(client.meta.events.unregister, "after-call", record)
        client.get_item(TableName=shared.name, Key=self.raw_key)
        with self.fails():
            client.get_item(TableName=shared.name, Key={})

        self.assertEqual(len(responses), 2)
        for response in responses:
            self.assertEqual(int(response.headers["x-amz-crc32"]), zlib.crc32(response.content))
            self.assertEqual(response.headers["content-type"], "application/x-amz-json-1.0")
            self.assertTrue(response.headers["x-amzn-requestid"])


class Transactions(Case):
    def test_two_tables(self):
        other = create_table()
        self.addCleanup(other.delete)
        names = [other.name, shared.name]
        puts = [{"Put": {"TableName": name, "Item": self.raw_key}} for name in names]
        puts[1]["Put"]["ConditionExpression"] = "attribute_not_exists(pk)"
        puts[1]["Put"]["ReturnValuesOnConditionCheckFailure"] = "ALL_OLD"
        request = {"ClientRequestToken": str(uuid.uuid4()), "ReturnItemCollectionMetrics": "SIZE"}

        written = client.transact_write_items(TransactItems=puts, **request)
        self.assertEqual(list(written["ItemCollectionMetrics"]), [shared.name])
        client.transact_write_items(TransactItems=puts, **request)
        with self.fails("IdempotentParameterMismatchException"):
            client.transact_write_items(TransactItems=puts[:1], **request)

        codes = r"\[None, ConditionalCheckFailed\]$"
        with self.fails("TransactionCanceledException", codes) as caught:
            client.transact_write_items(TransactItems=puts)
        self.assertEqual(caught.exception.response["CancellationReasons"][1]["Item"], self.raw_key)

        gets = [{"Get": {"TableName": name, "Key": self.raw_key}} for name in names]
        read = client.transact_get_items(TransactItems=gets)
        self.assertEqual(read["Responses"], [{"Item": self.raw_key}] * 2)


class Differences(Case):
    """Has a test for each row of the table of differences, named after its subject."""

    def test_every_row_has_a_test(self):
        page = pathlib.Path(__file__).resolve().parents[4] / "docs/api/dynamodb.md"
        section = page.read_text().split("\n## Differences\n")[1].split("\n## ")[0]
        subjects = re.findall(r"(?m)^\| ([A-Za-z ]+) \|", section)[1:]
        wanted = ["test_" + subject.lower().replace(" ", "_") for subject in subjects]
        tests = [name for name in vars(Differences) if name.startswith("test_")]
        self.assertEqual(tests[1:], wanted)

    def test_read_consistency(self):
        mine = Key("color").eq(self.pk)
        for weight in range(5):
            self.put(color=self.pk, weight=weight)
            found = shared.query(IndexName="by-color", KeyConditionExpression=mine)
            self.assertEqual(found["Items"], [self.get()])
            self.assertEqual(found["Items"][0]["weight"], weight)

    def test_table_creation(self):
        name = unique_name()
        created = client.create_table(
            TableName=name,
            KeySchema=key_schema("pk"),
            AttributeDefinitions=definitions(pk="S"),
            BillingMode="PAY_PER_REQUEST",
        )
        self.assertEqual(created["TableDescription"]["TableStatus"], "ACTIVE")
        client.delete_table(TableName=name)
        with self.fails("ResourceNotFoundException"):
            client.describe_table(TableName=name)

    def test_regions_and_accounts(self):
        elsewhere = boto3.client("dynamodb", region_name="eu-west-1", **SETTINGS)
        arn = elsewhere.describe_table(TableName=shared.name)["Table"]["TableArn"]
        self.assertEqual(arn, "arn:aws:dynamodb:local:000000000000:table/" + shared.name)

    def test_index_key_length(self):
        self.put(color="x" * 2048, weight=1)
        with self.fails(message="together"):
            self.put(color="\0" * 2048, weight=1)  # a zero byte counts twice

    def test_parallel_index_scans(self):
        fill(shared, [{"pk": str(n), "sk": 1, "color": str(n), "weight": 0} for n in range(20)])
        request = {"IndexName": "by-color", "TotalSegments": 2}
        whole = all_items("scan", shared, IndexName="by-color")
        self.assertEqual(all_items("scan", shared, Segment=0, **request), whole)
        self.assertEqual(all_items("scan", shared, Segment=1, **request), [])

    def test_throughput_settings(self):
        throughput = {"ReadCapacityUnits": 1, "WriteCapacityUnits": 1}
        table = create_table(BillingMode="PROVISIONED", ProvisionedThroughput=throughput)
        for _ in range(3):
            response = table.put_item(Item={**self.key, "data": "x" * 390_000})
            self.assertEqual(response["ResponseMetadata"]["RetryAttempts"], 0)

    def test_consumed_capacity(self):
        self.put(data="x" * 5000)
        item = {**self.key, "color": "red", "weight": 1}
        used = shared.put_item(Item=item, ReturnConsumedCapacity="INDEXES")["ConsumedCapacity"]
        self.assertEqual(used["Table"]["CapacityUnits"], 1)
        self.assertEqual(used["GlobalSecondaryIndexes"]["by-color"]["CapacityUnits"], 1)

    def test_item_collection_metrics(self):
        response = shared.put_item(Item=self.key, ReturnItemCollectionMetrics="SIZE")
        self.assertEqual(response["ItemCollectionMetrics"]["SizeEstimateRangeGB"], [0, 1])

    def test_table_size(self):
        table = create_table()
        table.put_item(Item=self.key)
        self.assertEqual(client.describe_table(TableName=table.name)["Table"]["ItemCount"], 1)

    def test_encryption_at_rest(self):
        with self.fails(message="--encrypted-disks"):
            create_table(SSESpecification={"Enabled": True})

    def test_expiry(self):
        table = create_table()
        now = int(time.time())
        times = [now - 60, now + 3600, str(now - 60), 60]  # only the first one expires
        fill(table, [{"pk": "a", "sk": n, "expires": t} for n, t in enumerate(times)])
        set_time_to_live(table, "expires", True)
        wait_until(lambda: "Item" not in table.get_item(Key={"pk": "a", "sk": 0}))
        self.assertEqual([item["expires"] for item in table.scan()["Items"]], times[1:])
        set_time_to_live(table, "expires", False)

    def test_unsupported_parameters(self):
        with self.fails(message="watch"):
            create_table(StreamSpecification={"StreamEnabled": True, "StreamViewType": "NEW_IMAGE"})
        with self.fails(message="ReplicaUpdates"):
            shared.update(ReplicaUpdates=[{"Create": {"RegionName": "eu-west-1"}}])

    def test_error_messages(self):
        with self.fails("UnknownOperationException", "TransactWriteItems"):
            client.execute_transaction(TransactStatements=[{"Statement": "SELECT * FROM t"}])


if __name__ == "__main__":
    unittest.main(testRunner=unittest.TextTestRunner(stream=sys.stdout))
