//! DescribeUserScramCredentials and AlterUserScramCredentials (KIP-554).

use std::collections::BTreeMap;

use semel_broker_ops::{Admin, Cluster, Failure};
use semel_kafka_wire::{
    ErrorCode, KString,
    messages::{
        alter_user_scram_credentials::{
            AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
            AlterUserScramCredentialsResult, ScramCredentialUpsertion,
        },
        describe_user_scram_credentials::{
            CredentialInfo, DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
            DescribeUserScramCredentialsResult,
        },
    },
};
use semel_metadata::ClusterImage;
use semel_proto::{
    internal::v1::alter_configs_request::Resource,
    v1::{
        ResourceType,
        alter_configs_request::{Change, change::Operation},
    },
};
use semel_sasl::{Credential, Mechanism};

use crate::{call::Call, configs::alter, errors::error_fields};

pub(crate) fn credential(image: &ClusterImage, user: &str, mechanism: Mechanism) -> Option<Credential> {
    Credential::parse(mechanism, image.user_configs(user).get(mechanism.name())?).ok()
}

pub(crate) fn describe(
    cluster: &Cluster,
    call: &Call,
    request: &DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let image = &*cluster.image(&call.context);
    let mut asked = BTreeMap::<&str, usize>::new();
    request.users.iter().flatten().for_each(|user| *asked.entry(&user.name).or_default() += 1);
    if asked.is_empty() {
        asked.extend(image.users().map(|user| (user, 1)));
    }
    let results = asked.into_iter().map(|(user, times)| {
        let failure = if times > 1 {
            Some(twice(user))
        } else {
            image.user_configs(user).is_empty().then(|| not_found(user))
        };
        let credential_infos = Mechanism::ALL
            .into_iter()
            .filter_map(|mechanism| credential(image, user, mechanism).filter(|_| failure.is_none()))
            .map(|one| CredentialInfo {
                mechanism: one.mechanism() as i8,
                iterations: one.iterations().cast_signed(),
            })
            .collect();
        let (error_code, error_message) = error_fields(failure);
        DescribeUserScramCredentialsResult { user: user.into(), error_code, error_message, credential_infos }
    });
    DescribeUserScramCredentialsResponse {
        results: results.collect(),
        error_message: None,
        ..Default::default()
    }
}

/// All changes of one user are made, or none.
pub(crate) async fn change(
    admin: &Admin,
    cluster: &Cluster,
    call: &Call,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    let image = cluster.image(&call.context);
    let mut by_user = BTreeMap::<&str, Vec<_>>::new();
    for one in &request.deletions {
        by_user.entry(&one.name).or_default().push(deletion(&image, &one.name, one.mechanism));
    }
    for one in &request.upsertions {
        by_user.entry(&one.name).or_default().push(upsertion(one));
    }
    let wanted = by_user
        .into_iter()
        .map(|(user, changes)| ((), KString::from(user), resource(user, changes)))
        .collect();
    let results = alter(admin, call, wanted, false).await.into_iter().map(|altered| {
        let (error_code, error_message) = error_fields(altered.failure);
        AlterUserScramCredentialsResult { user: altered.name, error_code, error_message }
    });
    AlterUserScramCredentialsResponse { results: results.collect(), ..Default::default() }
}

fn resource(user: &str, changes: Vec<Result<Change, Failure>>) -> Result<Resource, Failure> {
    if user.is_empty() {
        return Err(Failure::new(ErrorCode::UnacceptableCredential, "a user's name must not be empty"));
    }
    let changes = changes.into_iter().collect::<Result<Vec<_>, _>>()?;
    if Mechanism::ALL.iter().any(|one| changes.iter().filter(|change| change.name == one.name()).count() > 1)
    {
        return Err(twice(user));
    }
    Ok(Resource { r#type: ResourceType::User.into(), name: user.to_owned(), changes, ..Default::default() })
}

fn deletion(image: &ClusterImage, user: &str, number: i8) -> Result<Change, Failure> {
    let gone = credential(image, user, mechanism(number)?).ok_or_else(|| not_found(user))?;
    Ok(Change {
        name: gone.mechanism().name().to_owned(),
        operation: Operation::Delete.into(),
        value: String::new(),
    })
}

fn upsertion(asked: &ScramCredentialUpsertion) -> Result<Change, Failure> {
    let (mechanism, iterations) = (mechanism(asked.mechanism)?, asked.iterations.cast_unsigned());
    let new = Credential::of_salted(mechanism, &asked.salted_password, &asked.salt, iterations)
        .map_err(|why| Failure::new(ErrorCode::UnacceptableCredential, why.to_string()))?;
    Ok(Change { name: mechanism.name().to_owned(), operation: Operation::Set.into(), value: new.stored() })
}

fn mechanism(number: i8) -> Result<Mechanism, Failure> {
    let known = Mechanism::ALL.into_iter().find(|mechanism| *mechanism as i8 == number);
    known.ok_or_else(|| {
        Failure::new(ErrorCode::UnsupportedSaslMechanism, format!("there is no SCRAM mechanism {number}"))
    })
}

fn twice(user: &str) -> Failure {
    Failure::new(ErrorCode::DuplicateResource, format!("user {user:?} is in the request twice"))
}

fn not_found(user: &str) -> Failure {
    Failure::new(ErrorCode::ResourceNotFound, format!("user {user:?} has no such credential"))
}

/// The same failure for each user of a request.
pub(crate) fn none_changed(
    request: &AlterUserScramCredentialsRequest,
    failure: &Failure,
) -> AlterUserScramCredentialsResponse {
    let names =
        request.deletions.iter().map(|one| &one.name).chain(request.upsertions.iter().map(|one| &one.name));
    let results = std::collections::BTreeSet::from_iter(names).into_iter().map(|user| {
        let (error_code, error_message) = error_fields(Some(failure.clone()));
        AlterUserScramCredentialsResult { user: user.clone(), error_code, error_message }
    });
    AlterUserScramCredentialsResponse { results: results.collect(), ..Default::default() }
}
