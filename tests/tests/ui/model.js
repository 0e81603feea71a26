// Tables for the pure modules of the page, run in the browser. Returns the cases that fail.

const load = (name) => import(`${location.origin}/ui/${name}.js`);
const [format, nodes, objects, pods, token, workloads, { LogPosition }, { backoff }] = await Promise.all(
  [
    'model/format',
    'model/nodes',
    'model/objects',
    'model/pods',
    'model/token',
    'model/workloads',
    'model/log',
    'api/repeat',
  ].map(load),
);

const failures = [];
function check(run, cases) {
  for (const [input, expected] of cases) {
    const found = run(input);
    if (found !== expected) failures.push(`${JSON.stringify(input)}: ${found}, not ${expected}`);
  }
}
const said = ({ level, status }) => `${['idle', 'good', 'warning', 'bad'][level]} ${status}`;
const metadata = { namespace: 'shop', name: 'a' };
const conditions = (type, status, reason) => ({ conditions: [{ type, status, reason }] });

check(format.quantity, [
  ['250m', 0.25],
  ['2Gi', 2 ** 31],
  ['1e3', 1000],
  ['1E', 1e18],
  ['3k', 3000],
  ['4', 4],
]);
check(format.span, [
  [-5, '0s'],
  [119_000, '119s'],
  [120_000, '2m'],
  [7 * 86_400_000, '7d'],
]);
check(format.printable, [
  ['a\x1b[1;31mb\r', 'ab'],
  ['a\u202eb', 'a\ufffdb'],
  ['a\tb\n\x1b', 'a\tb\n␛'],
]);
check(
  (text) => token.cleanToken(text).token,
  [
    ['a.b', 'a.b'],
    [' token: "a.\n  b" ', 'a.b'],
    ['Authorization: Bearer a', 'a'],
    ['bearera', 'bearera'],
  ],
);
check(
  (failures) => [250, 1000, 7500, 15_001].findLastIndex((least) => backoff(failures) >= least),
  [
    [0, 0],
    [2, 1],
    [5000, 2],
  ],
);
check(objects.selectorText, [
  [
    {
      matchLabels: { a: 'b' },
      matchExpressions: [
        { key: 'c', operator: 'NotIn', values: ['d', 'e'] },
        { key: 'f', operator: 'DoesNotExist' },
      ],
    },
    'a=b,c notin (d,e),!f',
  ],
]);

const waiting = (reason) => [{ name: 'c', state: { waiting: { reason } } }];
check(
  (status) => said(pods.podRow({ metadata, spec: { containers: [] }, status })),
  [
    [{ phase: 'Pending' }, 'warning Pending'],
    [{ phase: 'Pending', ...conditions('PodScheduled', 'False', 'Unschedulable') }, 'bad Unschedulable'],
    [{ phase: 'Pending', containerStatuses: waiting('ContainerCreating') }, 'warning Pending'],
    [{ phase: 'Pending', initContainerStatuses: waiting('ErrImagePull') }, 'bad Init:ErrImagePull'],
    [{ phase: 'Running', ...conditions('Ready', 'False') }, 'warning Not ready'],
    [{ phase: 'Failed', reason: 'Evicted' }, 'bad Evicted'],
    [{ phase: 'Succeeded' }, 'idle Completed'],
  ],
);

const row = ([resource, spec, status], own = metadata) =>
  workloads.WORKLOADS.find((kind) => kind.resource === resource).row({ metadata: own, spec, status });
check(
  (input) => said(row(input)),
  [
    [['deployments', { replicas: 0 }, {}], 'idle No replicas'],
    [['deployments', { replicas: 2 }, { readyReplicas: 2, updatedReplicas: 1 }], 'warning Updating'],
    [
      ['deployments', { replicas: 2 }, { readyReplicas: 2, ...conditions('Progressing', 'False') }],
      'bad Rollout stalled',
    ],
    [['deployments', { replicas: 2 }, conditions('ReplicaFailure', 'True')], 'bad Cannot create pods'],
    [
      [
        'statefulsets',
        { replicas: 2, updateStrategy: { rollingUpdate: { partition: 1 } } },
        { readyReplicas: 2, updatedReplicas: 1 },
      ],
      'good Ready',
    ],
    [['daemonsets', {}, { desiredNumberScheduled: 3, numberReady: 2 }], 'warning Degraded'],
    [['jobs', {}, conditions('Failed', 'True')], 'bad Failed'],
    [['cronjobs', { suspend: true }], 'idle Suspended'],
  ],
);

// A CronJob is judged by its last Job.
const job = (type, index) =>
  row(['jobs', {}, conditions(type, 'True')], {
    ...metadata,
    name: `a-${index}`,
    creationTimestamp: `2026-01-0${index + 1}T00:00:00Z`,
    ownerReferences: [{ apiVersion: 'batch/v1', kind: 'CronJob', name: 'a', controller: true }],
  });
check(
  (types) =>
    workloads
      .withCauses([row(['cronjobs', {}]), ...types.map(job)], [])
      .map(said)
      .join(),
  [
    [['Failed', 'Complete'], 'good Scheduled,idle Failed,idle Complete'],
    [['Complete', 'Failed'], 'bad Last job failed,idle Complete,bad Failed'],
  ],
);

// Members: L leads, v votes, x is a voter that does not answer.
const member = (sign) => ({ name: sign, voter: true, leader: sign === 'L', reachable: sign !== 'x' });
check(
  (signs) => said(nodes.quorumHealth([...signs].map(member))),
  [
    ['Lvv', 'good L leads; 1 may fail'],
    ['Lvx', 'warning L leads; none may fail'],
    ['vvx', 'bad No leader'],
    ['vxx', 'bad No quorum: writes fail'],
  ],
);

check(
  (requests) => {
    const position = new LogPosition();
    return requests
      .map(
        (lines) =>
          `${position.resume()}>${position.accept(lines.map((line) => `2026-01-01T00:00:${line}`)).map(({ text }) => text)}`,
      )
      .join(' ');
  },
  [
    [
      [
        ['01Z a', '01.5Z b'],
        ['01Z a', '01.50Z b', '01.5Z c', '01.25Z d'],
      ],
      '>a,b 2026-01-01T00:00:01Z>c,d',
    ],
  ],
);

check(
  ([key, text]) => Object.values(objects.volumeData({ annotations: { [`kontiki.dev/${key}`]: text } })).join('|'),
  [
    [['last-backup', '{"time":"1970-01-01T00:00:01.000000001Z"}'], '1000|'],
    [['last-backup', '{'], 'NaN|'],
    [['volume-progress', '{"name":"backup","error":"full"}'], 'NaN|backup: full'],
    [
      ['volume-progress', '{"name":"move","progress":{"done":0,"total":1024},"secondsLeft":5}'],
      'NaN|move: 0 B of 1 KiB, 5s left',
    ],
  ],
);

const { copies } = await load('model/copies');
const holders = { 'copy.kontiki.dev/a': 'first', 'copy.kontiki.dev/b': 'second', 'copy.kontiki.dev/c': 'former' };
check(
  (record) => copies({ labels: holders, annotations: { 'kontiki.dev/replication': record } }),
  [
    [undefined, ''],
    ['{', 'The record is damaged'],
    ['{"writer":"second","standby":"ready"}', 'b, a'],
    ['{"writer":"first","standby":{"confirmedBy":"second"},"catchUp":null}', 'a, b (not current)'],
    ['{"writer":"first","standby":"notReady","catchUp":{"lacks":1048577}}', 'a, b (not current, 2 MiB to go)'],
    ['{"writer":"first","standby":"notReady","catchUp":"overdue"}', 'a, b (not current, waits for another node)'],
    ['{"writer":"first","standby":"notReady","isRestored":true}', 'a, b (they have not met since a restore)'],
  ],
);
check(
  (annotations) => copies({ annotations }),
  [
    [{ 'kontiki.dev/replicate': 'clone' }, 'Waits for a second copy'],
    [{ 'kontiki.dev/replicate': 'clone', 'kontiki.dev/volume-source': '{}' }, ''],
    [{ 'pv.kubernetes.io/provisioned-by': 'kontiki.dev/replicated' }, 'The record is damaged'],
  ],
);

return failures;
